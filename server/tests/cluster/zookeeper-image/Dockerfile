# A stand-in for Bitnami's image: Apache ZooKeeper with the directories and the members that that image would use.
FROM debian:trixie-slim
COPY --from=files / /opt/
COPY start.sh /
USER 1001
ENTRYPOINT ["bash", "/start.sh"]
