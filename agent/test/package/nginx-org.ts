/**
 * Rearranges a host's nginx as the packages of nginx.org have it, by github.com/nginx/pkg-oss. The binary stays Debian's,
 * so its temporary files stay in /var/lib/nginx, and it finds `modules/` through /usr/share/nginx.
 */

import type { SystemdHost } from '../../../scripts/net/systemd-host.ts'

const MAIN = `user nginx;
worker_processes auto;
error_log /var/log/nginx/error.log notice;
pid /run/nginx.pid;
events {
    worker_connections 1024;
}
http {
    include /etc/nginx/mime.types;
    default_type application/octet-stream;
    log_format main '$remote_addr [$time_local] "$request" $status';
    access_log /var/log/nginx/access.log main;
    sendfile on;
    keepalive_timeout 65;
    include /etc/nginx/conf.d/*.conf;
}`

/** It listens only on IPv4, and is the default server only because it comes first. */
const DEFAULT_SERVER = `server {
    listen 80;
    server_name localhost;
    location / { root /usr/share/nginx/html; }
}`

/** Unlike Debian's unit, it does not test the configuration before a start, and it reloads and stops nginx by signals. */
const UNIT = `[Unit]
After=network-online.target
Wants=network-online.target
[Service]
Type=forking
PIDFile=/run/nginx.pid
ExecStart=/usr/sbin/nginx -c /etc/nginx/nginx.conf
ExecReload=/bin/sh -c "kill -s HUP $(cat /run/nginx.pid)"
ExecStop=/bin/sh -c "kill -s TERM $(cat /run/nginx.pid)"
[Install]
WantedBy=multi-user.target`

const write = (file: string, text: string): string => `cat >${file} <<'END'\n${text}\nEND`

/** No module is loaded afterwards. */
export function layOutAsNginxOrg(host: SystemdHost): Promise<string> {
  return host.run(`systemctl stop nginx
    userdel www-data
    useradd --system --user-group --no-create-home --shell /usr/sbin/nologin nginx
    cd /etc/nginx
    ls | grep -vxE 'mime.types|(fastcgi|scgi|uwsgi)_params' | xargs rm -r
    rm -r /var/lib/nginx/* /var/log/nginx/* /var/www
    mkdir conf.d /var/cache/nginx
    ln -s /usr/lib/nginx/modules modules
    ${write('nginx.conf', MAIN)}
    ${write('conf.d/default.conf', DEFAULT_SERVER)}
    ${write('/lib/systemd/system/nginx.service', UNIT)}
    systemctl daemon-reload
    systemctl start nginx`)
}
