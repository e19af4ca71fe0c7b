# Four workers on this machine:
#   MESH_TICKET=$(mesh invite --role worker --uses 4) docker compose up
services:
  worker:
    image: localhost/mesh:latest
    command: [join, --ephemeral, --slots, "2", --idle-exit, 10m]
    environment:
      MESH_TICKET: ${MESH_TICKET:?run mesh invite}
    deploy:
      replicas: 4
      resources:
        limits: {cpus: "2", memory: 4G}
