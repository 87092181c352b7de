/** A client with persistent connections that reports every way in which a request can end. */

import http from 'node:http'

export interface Answer {
  /** 0: no response */
  readonly status: number
  readonly headers: http.IncomingHttpHeaders
  readonly body: string
  readonly ms: number
}

export interface Ask {
  readonly method?: string
  readonly path: string
  readonly body?: string
  readonly headers?: Readonly<Record<string, string>>
}

/** Longer than the gateway's own time limit of 15 s. */
const TIMEOUT_MS = 25_000

export interface ClientOptions {
  /** false: every request has its own connection and is never sent twice */
  readonly keepAlive?: boolean
  readonly timeoutMs?: number
}

export class Client {
  readonly #base: URL
  readonly #agent: http.Agent
  readonly #timeoutMs: number

  constructor(base: string, { keepAlive = true, timeoutMs = TIMEOUT_MS }: ClientOptions = {}) {
    this.#base = new URL(base)
    this.#timeoutMs = timeoutMs
    this.#agent = new http.Agent({ keepAlive })
  }

  /**
   * Never rejects. A reload of nginx may close a persistent connection at the moment when a request
   * is sent. If no byte of a response has arrived, the request is sent again on a new connection,
   * as browsers and proxies do. So use this only for requests that may be repeated.
   */
  async ask(ask: Ask): Promise<Answer> {
    const begin = performance.now()
    const first = await this.#once(ask, this.#agent)
    const { reused, ...answer } = first
    if (answer.status !== 0 || !reused) return { ...answer, ms: performance.now() - begin }
    const { reused: _, ...second } = await this.#once(ask, new http.Agent())
    return { ...second, ms: performance.now() - begin }
  }

  get(path: string): Promise<Answer> {
    return this.ask({ path })
  }

  write(pairs: Readonly<Record<string, string>>): Promise<Answer> {
    return this.ask({ method: 'POST', path: '/key', body: JSON.stringify(pairs) })
  }

  remove(key: string): Promise<Answer> {
    return this.ask({ method: 'DELETE', path: `/key/${encodeURIComponent(key)}` })
  }

  /** The value of a key: `''` if it does not exist, null without a 200 answer. */
  async read(key: string): Promise<string | null> {
    const { status, body } = await this.get(`/key/${encodeURIComponent(key)}`)
    if (status !== 200) return null
    return (JSON.parse(body) as Record<string, string>)[key] ?? null
  }

  close(): void {
    this.#agent.destroy()
  }

  #once(ask: Ask, agent: http.Agent): Promise<Omit<Answer, 'ms'> & { reused: boolean }> {
    return new Promise(resolve => {
      const request = http.request(new URL(ask.path, this.#base), {
        method: ask.method ?? 'GET',
        headers: ask.headers ?? {},
        agent,
        timeout: this.#timeoutMs,
      })
      const fail = () => resolve({ status: 0, headers: {}, body: '', reused: request.reusedSocket })
      request.on('timeout', () => request.destroy(new Error('no response in time')))
      request.on('error', fail)
      request.on('response', response => {
        let body = ''
        response.setEncoding('utf8')
        response.on('data', (text: string) => {
          body += text
        })
        response.on('error', fail)
        response.on('end', () => {
          const { statusCode = 0, headers } = response
          resolve({ status: statusCode, headers, body, reused: request.reusedSocket })
        })
      })
      request.end(ask.body)
    })
  }
}
