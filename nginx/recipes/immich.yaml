# Immich. Uploads go to it as they arrive.
# Not run.
sites:
  immich.example:
    to: [127.0.0.1:2283]
    check: /api/server/ping
    bodySize: 50000m
    bufferRequests: false
