# Jenkins, with agents over WebSocket and the command line over HTTP. The gateway serves userContent if it has the file.
# Not run.
# Lacks: request headers with a dot in their name, unless your `http` block has `ignore_invalid_headers off`.
pools:
  jenkins: [127.0.0.1:8080]
sites:
  jenkins.example:
    pool: jenkins
    bodySize: 10m
    bufferRequests: false
    paths:
      - { path: /static, pattern: "^/static/[0-9a-fA-F]{8}/(.*)$", rewrite: /$1 }
      - { path: /userContent, directory: /srv/jenkins/userContent, pool: jenkins }
