#!/usr/bin/env bash
# usage: guide.sh WORKSPACE IMAGE_ROOT CLIENT BUILD_AND_RUN GOING_BACK
#
# Runs the two blocks of commands in docs/containers.md, with podman as Docker's engine. It needs root, and its own network, mounts
# and processes. The volumes are left in ./store/volumes.
set -euxo pipefail
workspace=$1 image=$2 client=$3 build_and_run=$4 going_back=$5 work=$PWD
for dir in /run /var/lib/{cni,containers} /dev/shm; do mount --mkdir -t tmpfs tmpfs "$dir"; done
export CONTAINERS_CONF=$work/containers.conf DOCKER_HOST=unix:///run/engine.sock COMPOSE_PROJECT_NAME=guide
cat >"$CONTAINERS_CONF" <<EOF
[containers]
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_config_dir = "/run/networks"
EOF

# The base image and the cached layers are those of .ci/image, whose programs replace the Dockerfile's first stage.
engine() { podman --root "$work/store" --storage-driver overlay --storage-opt "additionalimagestore=$workspace/target/tools/containers" "$@"; }
install -D -t stage/src/target/dist "$image"/usr/bin/corral-{server,tool,cli}
cp "$image/usr/share/doc/corral/notices.txt" stage/src
docker() {
  case $1 in
  build) engine build --pull-never --isolation chroot --format docker --build-context "build=$work/stage" \
    --ignorefile server/packaging/Dockerfile.dockerignore "${@:2}" ;;
  run) engine run --detach --name first "${@:2}" ;;
  compose) docker-compose "${@:2}" ;;
  *) engine "$@" ;;
  esac
}
eventually() {
  local end=$((SECONDS + 90))
  until "$@"; do
    ((SECONDS < end)) || exit
    sleep 0.1
  done
}
trap 'docker rm --all --force --time 0' EXIT

(cd "$workspace" && eval "$build_and_run")
eventually docker exec first corral-health ready
"$client" create /run
docker stop first
[ "$(docker wait first)" = 0 ]
docker rm first

cat >compose.yaml <<EOF
services:
  zookeeper:
    image: corral:0.3.0
    ports: ["2181:2181"]
    volumes: ["data:/data", "log:/log"]
volumes:
  data: { external: true }
  log: { external: true }
EOF
engine system service --time 0 "$DOCKER_HOST" &
eventually test -S /run/engine.sock
docker compose up --detach
eventually docker compose exec -T zookeeper corral-health ready
"$client" create /run/compose
eval "$going_back"
