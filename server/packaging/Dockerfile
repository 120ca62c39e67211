# docker build -f server/packaging/Dockerfile -t corral:0.1.0 .
FROM rust:1.95-slim-trixie AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p corral-server -p corral-tools && target/dist/corral-tool notices >notices.txt

FROM debian:trixie-slim
# The programs load the Kerberos library only if a JAAS file asks for it. Existing health checks call nc and curl.
RUN apt-get update && apt-get install -y --no-install-recommends libgssapi-krb5-2 netcat-openbsd curl && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/target/dist/corral-server /src/target/dist/corral-tool /src/target/dist/corral-cli /usr/bin/
COPY --from=build /src/notices.txt /usr/share/doc/corral/
COPY server/packaging/image-tree /tmp/
RUN sh /tmp/image-tree / && rm /tmp/image-tree
USER 1000:1000
# Compose hands a container's anonymous volumes to its successor only if the new image declares them, too.
VOLUME ["/data", "/log", "/datalog", "/var/lib/zookeeper/data", "/var/lib/zookeeper/log"]
EXPOSE 2181 2888 3888 8080
ENTRYPOINT ["/docker-entrypoint.sh"]
