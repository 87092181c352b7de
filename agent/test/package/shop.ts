/** A site with a certificate, a rule and a pool from the store, on hosts that were set up from the Debian package. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { siteCertificate } from '../../../scripts/lib/site-certificate.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { SystemdHost } from '../../../scripts/net/systemd-host.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'

const SITE_FILE = '/etc/nginx/conf.d/shop.conf'
const SITE = `server {
    listen 443 ssl;
    server_name shop.example;
    include snippets/raft-nginx/certificates.conf;
    include snippets/raft-nginx/rules.conf;
    location / {
        set $raft_pool shop;
        include snippets/raft-nginx/pool.conf;
        add_header X-Upstream $upstream_addr;
    }
}`
/** The pool's server is Debian's default site. */
const SERVED = /^HTTP\/1.1 200 .*X-Upstream: 10\.0\.0\.3:80.*Welcome to nginx/s
const DENIED = /^HTTP\/1.1 403 /

/** @param first 10.0.0.1, which ran `init` @param joined 10.0.0.2, which serves the site */
export async function openShop(t: Test, first: SystemdHost, joined: SystemdHost): Promise<void> {
  const { certificate, key, ca } = await siteCertificate(['shop.example'])
  const directory = temporaryDirectory(t)
  const files = { 'shop.pem': certificate, 'shop.key': key, 'ca.pem': ca }
  for (const [name, text] of Object.entries(files)) {
    writeFileSync(join(directory, name), text)
    first.upload(join(directory, name))
  }
  await joined.run(`echo '${SITE}' >${SITE_FILE}; systemctl reload nginx`)
  await first.run(`raft-nginx cert import shop.pem shop.key
    raft-nginx pool set shop 10.0.0.3:80 --check /`)
  await expectAnswer(t, first, SERVED, 'the certificate is served, and the pool')
  await joined.run('raft-nginx deny add 10.0.0.1')
  await expectAnswer(t, first, DENIED, 'a denied address is refused')

  const page = 'http://10.0.0.2:8185/ui/'
  const [, script] = /<script[^>]* src="([^"]+)"/.exec(await first.run(`curl -fsS ${page}`)) ?? []
  const type = `curl -fsS --compressed -o /dev/null -w '%{content_type}' ${new URL(`${script}`, page)}`
  t.match(await first.run(type), 'javascript', 'the web page and its script are served')
}

/** Restarts nginx, which empties its memory. Removes the site at the end, since it needs the package. */
export async function reopenShop(t: Test, first: SystemdHost, joined: SystemdHost): Promise<void> {
  await joined.run('systemctl restart nginx')
  await expectAnswer(t, first, DENIED, 'certificate and rule are back')
  await joined.run('raft-nginx deny remove 10.0.0.1')
  await expectAnswer(t, first, SERVED, 'and so is the pool')
  await joined.run(`rm ${SITE_FILE}; systemctl reload nginx`)
}

async function expectAnswer(
  t: Test,
  client: SystemdHost,
  expected: RegExp,
  what: string,
): Promise<void> {
  const curl = 'curl -isS -m 10 --cacert ca.pem --resolve shop.example:443:10.0.0.2'
  let answer = ''
  const isExpected = async (): Promise<boolean> => {
    answer = await client.run(`${curl} https://shop.example/ 2>&1 || true`)
    return expected.test(answer)
  }
  // After a timeout, the assertion shows the last answer.
  await until(what, isExpected).catch(() => {})
  t.match(answer, expected, what)
}
