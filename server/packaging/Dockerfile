# docker build -f server/packaging/Dockerfile -t corral:0.1.0 .
FROM rust:1.95-slim-trixie AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p corral-server -p corral-tools && target/dist/corral-tool notices >notices.txt

FROM debian:trixie-slim
# The programs load this library only if a JAAS file asks for Kerberos.
RUN apt-get update && apt-get install -y --no-install-recommends libgssapi-krb5-2 && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/target/dist/corral-server /src/target/dist/corral-tool /src/target/dist/corral-cli /usr/bin/
COPY --from=build /src/notices.txt /usr/share/doc/corral/
RUN install -d -o 1000 -g 1000 /data /log
USER 1000:1000
VOLUME ["/data", "/log"]
EXPOSE 2181 2888 3888
ENTRYPOINT ["corral-server"]
CMD ["-o", "dataDir=/data", "-o", "dataLogDir=/log", "-o", "clientPort=2181", "-o", "clientPortAddress=0.0.0.0"]
