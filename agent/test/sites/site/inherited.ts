/** The cases of served.process.ts in which the operator's `http {}` would harm a site. */
import { existsSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Test } from 'tap'
import { cli, succeed } from '../certificates/sites.ts'
import type { Served } from './served.ts'

const SITE = 'http://inherits.example'

/** Runs `visit` while `http {}` has these lines. */
async function under(gateway: Served, lines: string, visit: () => Promise<void>): Promise<void> {
  const { node } = gateway
  const file = gateway.save(`${node.id}/nginx/sites/inherited.conf`, lines)
  try {
    await succeed([node], 'rules', 'compile')
    await visit()
  } finally {
    rmSync(file)
    await succeed([node], 'rules', 'compile')
  }
}

export async function inheritedLines(t: Test, gateway: Served): Promise<void> {
  const directory = dirname(gateway.save('www/inherited/a.css', 'css'))
  const paths = [
    { path: '/files', directory },
    { path: '/own', cacheControl: 'no-store' },
  ]
  await gateway.write({ 'site/inherits.example': { tls: 'off', pool: 'app', paths } })
  const cacheControl = async (path: string, given?: string) => {
    const headers = given ? { 'Reply-Cache-Control': given } : undefined
    return (await gateway.visit(SITE + path, { headers })).headers['cache-control']
  }
  const keepsPrivate = async (): Promise<void> => {
    for (const value of ['private, no-store', 'no-cache', 'Private, max-age=5'])
      t.equal(await cacheControl('/', value), value)
    t.equal(await cacheControl('/own'), 'no-store')
    t.equal(await cacheControl('/'), 'max-age=3600', 'a backend that says nothing')
    t.equal(await cacheControl('/files/a.css'), 'max-age=3600')
  }

  const byType = `map $sent_http_content_type $own_kind { default page; ~*image/ image; }
    map $own_kind $own_expires { page 1h; image 1y; }`
  await under(gateway, `${byType} expires $own_expires;`, keepsPrivate)

  const lines = `expires 1h; dav_methods PUT DELETE; proxy_store ${directory}/stored;
    proxy_pass_request_headers off; proxy_pass_request_body off;`
  await under(gateway, lines, async () => {
    await keepsPrivate()
    t.equal(await gateway.status(`${SITE}/files/a.css`, { method: 'DELETE' }), 405)
    t.equal(existsSync(join(directory, 'stored')), false)
    const named = /inherited\.conf:1: "expires 1h" replaces the Cache-Control/
    t.match(await cli([gateway.node], 'rules', 'check', '--strict'), { code: 0, stderr: named })
    const add = 'site set added.example --no-tls --respond 204'
    t.match(await cli([gateway.node], ...add.split(' ')), { code: 0, stderr: named })
  })
  await gateway.write({ 'site/inherits.example': null, 'site/added.example': null })
}
