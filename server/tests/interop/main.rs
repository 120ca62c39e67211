//! The server with programs of other projects: ZooKeeper's servers, clients in several languages, ClickHouse, Helm and
//! a browser. `.ci/install` installs them.

mod aiozk;
mod certificates;
mod clickhouse;
mod clients;
mod containers;
mod digests;
mod failover;
mod first_election;
mod kerberos_members;
mod lock_holders;
mod mixed;
mod operations;
mod oracle;
mod reconfig;
mod reconfig_clients;
mod reconfig_oracle;
mod round_trips;
mod sasl;
mod status_page;
mod swap;
mod tls;
mod upgrade;
mod zookeeper_crate;
