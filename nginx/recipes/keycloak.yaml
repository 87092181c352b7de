# Keycloak, started with --proxy-headers xforwarded and --http-enabled true. Only the paths for users are public.
# Not run.
pools:
  keycloak: [127.0.0.1:8080]
sites:
  keycloak.example:
    forwardedFor: replace
    paths:
      - { path: /realms, pool: keycloak }
      - { path: /resources, pool: keycloak }
      - { path: /.well-known, pool: keycloak }
      - { path: /admin, pool: keycloak, access: { allow: [10.0.0.0/8] } }
