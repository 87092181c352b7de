/** A small shop: what its visitors ask for, what it responds, and the flaws that a new release of it may have. */
import type { IncomingMessage, ServerResponse } from 'node:http'

export interface Page {
  /** `#` stands for a number */
  readonly path: string
  /** of 100 requests */
  readonly weight: number
  readonly method?: string
  readonly uploadBytes?: number
  readonly ms?: number
  /** What fails or redirects anyway is noise, and says nothing about a change. */
  readonly status?: number
}

/** The examples of options for paths use `/app`, and that of limits `/login`. */
export const PAGES: readonly Page[] = [
  { path: '/', weight: 35 },
  { path: '/product/#', weight: 25 },
  { path: '/assets/main.js', weight: 13 },
  { path: '/app', weight: 3 },
  { path: '/app/orders', weight: 3 },
  { path: '/login', weight: 3 },
  { path: '/checkout', weight: 3, method: 'POST', uploadBytes: 2_000 },
  { path: '/api/cart', weight: 3, method: 'PUT', uploadBytes: 100 },
  { path: '/report', weight: 3, ms: 1_200 },
  { path: '/old/#', weight: 4, status: 302 },
  { path: '/scan-#', weight: 4, status: 404 },
  { path: '/unstable', weight: 1, status: 500 },
]

/** Long enough for nginx to compress it. */
export function bodyOf(path: string): string {
  return `<h1>${path}</h1>`.padEnd(1_500)
}

export type Behaviour = (request: IncomingMessage, response: ServerResponse) => void

const HTML = { 'Content-Type': 'text/html' }

export const healthy: Behaviour = ({ url = '' }, response) => {
  const page = PAGES.find(({ path }) => path === url.replace(/\d+$/, '#'))
  const { status = 200, ms = 0 } = page ?? { status: url === '/health' ? 200 : 404 }
  const respond = () =>
    response
      .writeHead(status, {
        ...HTML,
        'Content-Length': bodyOf(url).length,
        ...(status === 302 && { Location: '/' }),
      })
      .end(bodyOf(url))
  if (ms === 0) respond()
  else setTimeout(respond, ms)
}

const giving =
  (status: number): Behaviour =>
  ({ url = '/' }, response) =>
    response.writeHead(status, { ...HTML, Location: url }).end('no')

const breakingOff =
  (headers: object): Behaviour =>
  (_, response) => {
    response.writeHead(200, { ...HTML, ...headers }).write('<h1>')
    setTimeout(() => response.destroy(), 20)
  }

const delayed =
  (ms: number): Behaviour =>
  (request, response) =>
    void setTimeout(healthy, ms, request, response)

/** Whether one of them does harm is for the visitors to say. */
export const BEHAVIOURS: Readonly<Record<string, Behaviour>> = {
  'responds with 500': giving(500),
  'responds with 404': giving(404),
  'responds with 403': giving(403),
  'redirects in a loop': giving(302),
  'closes the connection': (_, response) => response.destroy(),
  'breaks off a response with a length': breakingOff({ 'Content-Length': 5_000 }),
  'breaks off a chunked response': breakingOff({}),
  hangs: () => {},
  'takes 3 s longer': delayed(3_000),
  'takes 10 ms longer': delayed(10),
  'adds a header': (request, response) => healthy(request, response.setHeader('X-Release', '2')),
  'ends keepalive': (request, response) =>
    healthy(request, response.setHeader('Connection', 'close')),
}

/** No gateway can tell this from a new design, so it is tried only once. */
export const wrongPage: Behaviour = (_, response) => response.writeHead(200, HTML).end('Welcome')

/** Which requests get a behaviour. @param seconds since the release had its first request @param turn counts its requests */
export type Extent = (request: IncomingMessage, seconds: number, turn: number) => boolean

export const EXTENTS: Readonly<Record<string, Extent>> = {
  always: () => true,
  'for www.': ({ headers }) => headers.host?.startsWith('www.') === true,
  'for /checkout': ({ url }) => url === '/checkout',
  'below /product': ({ url = '' }) => url.startsWith('/product/'),
  'for every tenth request': (_, __, turn) => turn % 10 === 9,
  'after 30 s': (_, seconds) => seconds >= 30,
}
