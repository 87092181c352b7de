# Jellyfin. List the gateways under "Known proxies" in its network settings.
# Not run.
sites:
  jellyfin.example:
    to: [127.0.0.1:8096]
    check: /health
    bodySize: 20m
    logQuery: false # clients send their API key in the query
    requestHeadersFrom: { X-Forwarded-Protocol: scheme }
    headers:
      X-Content-Type-Options: nosniff
      Permissions-Policy: >-
        accelerometer=(), ambient-light-sensor=(), battery=(), bluetooth=(), camera=(), clipboard-read=(), display-capture=(),
        document-domain=(), encrypted-media=(), gamepad=(), geolocation=(), gyroscope=(), hid=(), idle-detection=(),
        interest-cohort=(), keyboard-map=(), local-fonts=(), magnetometer=(), microphone=(), payment=(),
        publickey-credentials-get=(), serial=(), sync-xhr=(), usb=(), xr-spatial-tracking=()
      Content-Security-Policy: >-
        default-src https: data: blob:; connect-src 'self'; font-src 'self'; img-src 'self' https://*; object-src 'none';
        script-src 'self' 'unsafe-inline' 'wasm-unsafe-eval' blob: https://www.gstatic.com https://www.youtube.com;
        style-src 'self' 'unsafe-inline'; worker-src 'self' blob:
