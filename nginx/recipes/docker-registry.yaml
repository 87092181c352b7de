# A container registry (Distribution) with passwords at the gateway. Layers go to it as they arrive.
# Run with: Distribution 2.8 and Skopeo 1.18.
sites:
  docker-registry.example:
    paths:
      - path: /v2
        to: [127.0.0.1:5000]
        bodySize: "0"
        bufferRequests: false
        compress: false
        denyUserAgents: [docker/1.3., docker/1.4., docker/1.5., Go 1.1 package] # too old for this API
        headers: { Docker-Distribution-Api-Version: registry/2.0 } # clients also need it with the 401
        access:
          users: { ann: "$apr1$UZIqi9OI$S1qfKILrKUbtLY8GxeUeu." } # nobody knows this password: put in a hash from "openssl passwd -apr1"
