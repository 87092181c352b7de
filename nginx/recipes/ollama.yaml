# Ollama. It has no login of its own, so name the networks that may use it.
# Not run.
sites:
  ollama.example:
    to: [127.0.0.1:11434]
    requestHeaders: { Host: "localhost:11434" } # it refuses other names while it listens on loopback
    access: { allow: [10.0.0.0/8] }
