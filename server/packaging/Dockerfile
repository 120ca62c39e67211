# docker build -f server/packaging/Dockerfile -t corral:0.6.0 .
# With `--target bench`, the image runs corral-bench instead of the server.
FROM rust:1.95-slim-trixie AS build
# `--build-arg PGO=false` builds faster, without profile-guided optimization. LLVM's version is that of rustc.
ARG PGO=true
RUN if [ "$PGO" != false ]; then apt-get update && apt-get install -y --no-install-recommends llvm-22; fi
WORKDIR /src
COPY . .
RUN if [ "$PGO" != false ]; then \
      cargo build --release --locked -p corral-bench && \
      server/packaging/pgo target/release/corral-bench -p corral-server -p corral-tools; \
    else \
      cargo build --profile dist --locked -p corral-server -p corral-tools --bin corral-server; \
    fi
RUN cargo build --profile dist --locked -p corral-server -p corral-tools --bin corral-tool --bin corral-cli
RUN target/dist/corral-tool notices >notices.txt

FROM build AS build-bench
RUN cargo build --profile dist --locked -p corral-bench

FROM debian:trixie-slim AS bench
COPY --from=build-bench /src/target/dist/corral-bench /usr/bin/
COPY --from=build-bench /src/notices.txt /usr/share/doc/corral/
USER 1000:1000
WORKDIR /tmp
ENTRYPOINT ["corral-bench"]

FROM debian:trixie-slim
# The programs load the Kerberos library only if a JAAS file asks for it. Existing health checks call nc, curl and wget.
RUN apt-get update && apt-get install -y --no-install-recommends libgssapi-krb5-2 netcat-openbsd curl wget && rm -rf /var/lib/apt/lists/*
RUN useradd --uid 1000 --user-group --home-dir / --shell /bin/bash zookeeper
COPY --from=build /src/target/dist/corral-server /src/target/dist/corral-tool /src/target/dist/corral-cli /usr/bin/
COPY --from=build /src/notices.txt /usr/share/doc/corral/
COPY server/packaging/image-tree /tmp/
RUN sh /tmp/image-tree / && rm /tmp/image-tree
USER 1000:1000
# The official image's defaults, for start scripts. They are spelled unusually, so that the entry point can tell them from a user's values.
ENV ZOO_CONF_DIR=//conf ZOO_DATA_DIR=//data ZOO_DATA_LOG_DIR=//datalog ZOO_LOG_DIR=//logs
ENV ZOO_TICK_TIME=+2000 ZOO_INIT_LIMIT=+5 ZOO_SYNC_LIMIT=+2 ZOO_MAX_CLIENT_CNXNS=+60
ENV ZOO_AUTOPURGE_PURGEINTERVAL=+0 ZOO_AUTOPURGE_SNAPRETAINCOUNT=+3 ZOO_STANDALONE_ENABLED=True ZOO_ADMINSERVER_ENABLED=True
# Compose hands a container's anonymous volumes to its successor only if the new image declares them, too. Confluent's are not declared,
# because they would hide the data on a volume at /var/lib/zookeeper.
VOLUME ["/data", "/log", "/datalog"]
EXPOSE 2181 2888 3888 8080
# The check needs no quorum, because Swarm resolves only healthy containers. It also passes while the data loads, and has its own
# timeout. A user's check inherits each option that it omits, so a long start period or a short timeout here would change that check.
HEALTHCHECK --interval=10s --start-period=15s --retries=6 CMD ["corral-health", "live"]
ENTRYPOINT ["/docker-entrypoint.sh"]
