# Synapse, for clients and for federation. Its listener needs "x_forwarded: true". The admin API stays private.
# Not run.
pools:
  synapse: { servers: [127.0.0.1:8008], check: /health }
sites:
  synapse.example:
    ports: [8448]
    bodySize: 50m
    forwardedFor: replace
    paths:
      - { path: /_matrix, pool: synapse }
      - { path: /_synapse/client, pool: synapse }
