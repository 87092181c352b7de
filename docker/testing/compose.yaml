# What docker/check adds to ../compose.yaml: other host ports, mounts, and the servers that a cluster talks to. No request
# leaves the project's network. The script sets the variables, and puts the certificate of these servers into $CHECK_FILES.
x-node: &node
  image: $CHECK_IMAGE
  environment: [NODE_OPTIONS=$CHECK_NODE_OPTIONS, FLEET_FAULT=/srv/fleet-fault]
  volumes:
    - $CHECK_FILES/sites:/etc/raft-nginx/sites:ro
    - $CHECK_FILES/public:/srv:ro
    - $CHECK_ROOTS
    - backups:/var/backups/raft-nginx
  # Pebble validates this name.
  networks: { default: { aliases: [acme.test] } }

x-server: &server
  image: raft-nginx-check-services
  init: true
  profiles: [servers]
  volumes: ["$CHECK_FILES/public:/srv:ro"]

services:
  node0:
    <<: *node
    ports:
      !override [
        "127.0.0.1:$CHECK_PORT_0:8100",
        "127.0.0.1:$CHECK_PORT_3:8185",
        "127.0.0.1:$CHECK_PORT_6:8143",
      ]
  node1:
    <<: *node
    ports:
      !override [
        "127.0.0.1:$CHECK_PORT_1:8100",
        "127.0.0.1:$CHECK_PORT_4:8185",
        "127.0.0.1:$CHECK_PORT_7:8143",
      ]
  node2:
    <<: *node
    ports:
      !override [
        "127.0.0.1:$CHECK_PORT_2:8100",
        "127.0.0.1:$CHECK_PORT_5:8185",
        "127.0.0.1:$CHECK_PORT_8:8143",
      ]
  pebble:
    <<: *server
    environment: [PEBBLE_VA_NOSLEEP=1]
    command: [pebble, -config, /srv/pebble.json]
  storage:
    <<: *server
    command:
      [python3, -m, moto.server, -H, 0.0.0.0, -p, "9000", -c, /srv/server.pem, -k, /srv/server.key]
  backend:
    <<: *server
    command: [python3, /srv/backend.py]

volumes:
  backups:
