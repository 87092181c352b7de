# JupyterHub. The backend is its own proxy, not the hub's API.
# Run with: JupyterHub 5.2.
sites:
  jupyterhub.example:
    to: [127.0.0.1:8000]
    check: /hub/health
    requestHeadersFrom: { X-Scheme: scheme }
    headers: { Strict-Transport-Security: max-age=15768000 }
