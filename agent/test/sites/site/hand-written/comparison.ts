/** Wherever a hand-written `server` block serves a visitor, a site with the same application does too. */
import { once } from 'node:events'
import type { ClientRequest, IncomingMessage } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import type { Test } from 'tap'
import { sized } from '../../../tier.ts'
import type { Served, Visit } from '../served.ts'
import { DOWNLOAD_BYTES, startApplications } from './applications.ts'

const ODD_NAMES = [
  'a b',
  'küche',
  'a+b',
  '100%',
  'why?',
  'a#b',
  'a&b=c;d',
  '$host',
  '"a\'',
  'a%2Fb',
]
const APPLICATIONS = {
  php: 'http://php.test/index.php',
  'php below a path': 'http://php.test/below/index.php',
  uwsgi: 'http://uwsgi.test',
  'uwsgi below a path': 'http://uwsgi.test/below',
  http: 'http://http.test',
  'http below a path': 'http://http.test/below',
}
const DIRECTORIES = ['php.test', 'php.test/below', 'files.test', 'files.test/below']
/** More than php-fpm and uWSGI have workers here. */
const SLOW_VISITORS = 3
/** uWSGI gives a response up after 4 s in which it cannot write. */
const STALL_MS = sized(0, 6_000)
const UPLOAD_BYTES = sized(2e6, 60e6)
const POSTS_EACH = sized(10, 250)

export async function compareWithHandWritten(t: Test, gateway: Served): Promise<void> {
  const byHand = await startApplications(t, gateway)
  const compare = async (name: string, expected: unknown, visit: (to: Served) => unknown) =>
    t.strictSame(
      { byHand: await visit(byHand), site: await visit(gateway) },
      { byHand: expected, site: expected },
      name,
    )
  for (const name of ODD_NAMES) {
    gateway.save(`www/both/${name}.txt`, name)
    gateway.save(`www/both/${name}/index.html`, name)
  }
  for (const start of DIRECTORIES) {
    const each = (end: string) => (to: Served) =>
      Promise.all(ODD_NAMES.map(name => follow(to, `http://${start}/${encode(name)}${end}`)))
    await compare(`${start}: files with odd names`, ODD_NAMES, each('.txt'))
    await compare(`${start}: folders with odd names`, ODD_NAMES, each(''))
  }
  await compare('files: slow visitors', [DOWNLOAD_BYTES, DOWNLOAD_BYTES, DOWNLOAD_BYTES], to =>
    stalledDownloads(to, 'http://files.test/download.zip').then(all => Promise.all(all.map(rest))),
  )
  for (const [kind, start] of Object.entries(APPLICATIONS)) {
    await compare(
      `${kind}: odd paths`,
      ODD_NAMES.map(name => `/${name} 0`),
      to => Promise.all(ODD_NAMES.map(name => follow(to, `${start}/${encode(name)}`))),
    )
    if (kind.includes('below') && sized(true, false)) continue
    const url = `${start}/page`
    const uploaded = `/page ${UPLOAD_BYTES}`
    await compare(`${kind}: large bodies`, [uploaded, uploaded], to => uploads(to, url))
    const complete = Array(SLOW_VISITORS).fill(DOWNLOAD_BYTES)
    await compare(`${kind}: slow visitors`, ['/page 0', ...complete], to => slowVisitors(to, url))
    await compare(`${kind}: vanishing visitors`, '/page 0', to => vanishingVisitors(to, url))
    await compare(`${kind}: eight at a time`, ['/page 3'], to => concurrentPosts(to, url))
  }
  const sites = ['php', 'uwsgi', 'http', 'files'].map(name => [`site/${name}.test`, null])
  await gateway.write(Object.fromEntries(sites))
}

function encode(name: string): string {
  return encodeURIComponent(name).replaceAll('%2B', '+')
}

/** The body after at most one redirect, or else the status. */
async function follow(to: Served, url: string, visit?: Visit): Promise<string | number> {
  let page = await to.visit(url, visit)
  if (page.status === 301) page = await to.visit(new URL(page.headers.location ?? '', url).href)
  return page.status === 200 ? page.body : page.status
}

async function uploads(to: Served, url: string): Promise<unknown[]> {
  const body = 'x'.repeat(UPLOAD_BYTES)
  return [
    await follow(to, url, { method: 'PUT', body }),
    await follow(to, url, { method: 'PUT', body, headers: { 'Transfer-Encoding': 'chunked' } }),
  ]
}

/** Each has got its headers, and reads no further. If they hold the application's workers, the last one never gets that far. */
function stalledDownloads(to: Served, url: string): Promise<IncomingMessage[]> {
  const open = async () => (await once(to.open(url).end(), 'response'))[0]
  return Promise.all(Array.from({ length: SLOW_VISITORS }, open))
}

function stalledUploads(to: Served, url: string): ClientRequest[] {
  return Array.from({ length: SLOW_VISITORS }, () => {
    const request = to.open(url, { method: 'POST', headers: { 'Content-Length': '100000' } })
    request.on('error', () => {}).write('begun')
    return request
  })
}

async function rest(response: IncomingMessage): Promise<number> {
  let bytes = 0
  for await (const chunk of response) bytes += chunk.length
  return bytes
}

async function slowVisitors(to: Served, url: string): Promise<unknown[]> {
  const senders = stalledUploads(to, url)
  const readers = await stalledDownloads(to, `${url}?download`)
  const page = await follow(to, url)
  await pause(STALL_MS)
  for (const each of senders) each.destroy()
  return [page, ...(await Promise.all(readers.map(rest)))]
}

async function vanishingVisitors(to: Served, url: string): Promise<unknown> {
  const visitors = [...stalledUploads(to, url), ...(await stalledDownloads(to, `${url}?download`))]
  for (const each of visitors) each.socket?.resetAndDestroy()
  for (const each of visitors) each.destroy()
  return follow(to, url)
}

/** The different responses. */
async function concurrentPosts(to: Served, url: string): Promise<unknown[]> {
  const seen = new Set<unknown>()
  const visitor = async () => {
    for (let turn = 0; turn < POSTS_EACH; turn++)
      seen.add(await follow(to, url, { method: 'POST', body: 'a=1' }))
  }
  await Promise.all(Array.from({ length: 8 }, visitor))
  return [...seen]
}
