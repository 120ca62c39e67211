# The values of the stand-in. The tag selects the release of ZooKeeper in the image.
image: {tag: "3.9"}
dataLogDir: ""
replicaCount: 1
minServerId: 1
zooServers: ""
commonLabels: {}
lifecycleHooks: {}
service: {headless: {servicenameOverride: ""}}
# The whole name of the headless service.
serviceName: ""
