# NetBox under Gunicorn. Install it below /srv, or add /opt/netbox to the setting sites.roots.
# Not run.
sites:
  netbox.example:
    to: [127.0.0.1:8001]
    followLinks: true
    bodySize: 25m
    bufferResponses: true
    paths:
      - { path: /static, directory: /srv/netbox/netbox/static }
