# An ensemble of three members on one host: docker compose up --wait. Clients connect to localhost:2181,localhost:2182,localhost:2183.
# Docker chooses a free port of localhost for each status page.
name: corral

x-members: &members server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181

x-member: &member
  image: corral:0.6.0
  restart: unless-stopped
  stop_grace_period: 35s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # The image's own check does not wait for a leader. Raise the start period if the data takes longer to load.
  healthcheck: {test: [CMD, corral-health, ready], interval: 2s, start_period: 2m}

services:
  zk1:
    <<: *member
    environment: {ZOO_MY_ID: "1", ZOO_SERVERS: *members}
    ports: ["127.0.0.1:2181:2181", "127.0.0.1::8080"]
    volumes: ["data1:/data", "log1:/datalog"]
  zk2:
    <<: *member
    environment: {ZOO_MY_ID: "2", ZOO_SERVERS: *members}
    ports: ["127.0.0.1:2182:2181", "127.0.0.1::8080"]
    volumes: ["data2:/data", "log2:/datalog"]
  zk3:
    <<: *member
    environment: {ZOO_MY_ID: "3", ZOO_SERVERS: *members}
    ports: ["127.0.0.1:2183:2181", "127.0.0.1::8080"]
    volumes: ["data3:/data", "log3:/datalog"]

volumes: {data1: {}, data2: {}, data3: {}, log1: {}, log2: {}, log3: {}}
