# A container registry (Distribution) with passwords at the gateway. Layers go to it as they arrive.
# Run with: Distribution 2.8 and Skopeo 1.18.
# Lacks: the refusal, by User-Agent, of Docker before 1.6.
sites:
  docker-registry.example:
    paths:
      - path: /v2
        to: [127.0.0.1:5000]
        bodySize: "0"
        bufferRequests: false
        compress: false
        headers: {Docker-Distribution-Api-Version: registry/2.0} # clients also need it with the 401
        access:
          users: {ann: "$apr1$UZIqi9OI$S1qfKILrKUbtLY8GxeUeu."} # nobody knows this password: put in a hash from "openssl passwd -apr1"
