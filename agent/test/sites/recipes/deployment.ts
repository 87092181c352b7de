/** One application behind the site of its recipe. */

import { execFile } from 'node:child_process'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import type { Test } from 'tap'
import { agentUrl, ROOT } from '../../../../scripts/lib/layout.ts'
import { acceptsConnections } from '../../../../scripts/lib/probe.ts'
import type { Started } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import type { Served } from '../site/served.ts'
import type { Container } from './container.ts'
import { movedTo, readRecipe } from './recipes.ts'

const START_MS_MAX = 120_000

export interface Fetched {
  readonly status: number
  /** after redirects */
  readonly url: string
  /** by name in lower case */
  readonly headers: Readonly<Record<string, string | undefined>>
  readonly body: string
}

/** A text in a recipe, and what a user would put in its place. */
export type Edit = readonly [string | RegExp, string]

export interface DeploymentOptions {
  readonly recipe: string
  readonly gateway: Served
  readonly container: Container
}

/** @returns what the built command prints */
export async function raftNginx(gateway: Served, ...args: string[]): Promise<string> {
  const line = [join(ROOT, 'agent/dist/cli/raft-nginx.js'), ...args, '-e', agentUrl(gateway.node)]
  const { stdout } = await promisify(execFile)(process.execPath, line)
  return stdout
}

export class Deployment {
  readonly gateway: Served
  /** The scripts run in it. */
  readonly folder: string
  /** with the port */
  readonly host: string
  readonly url: string
  readonly #t: Test
  readonly #recipe: string
  readonly #container: Container

  constructor(t: Test, { recipe, gateway, container }: DeploymentOptions) {
    this.gateway = gateway
    this.folder = container.makeFolder(recipe)
    this.host = `${recipe}.example:${gateway.ports.https}`
    this.url = `https://${this.host}`
    this.#t = t
    this.#recipe = recipe
    this.#container = container
  }

  path(name: string): string {
    return join(this.folder, name)
  }

  write(name: string, content: string | Buffer): void {
    writeFileSync(this.path(name), content)
  }

  /** See `Container.run`. */
  run(script: string): Promise<string> {
    return this.#container.run(this.folder, script)
  }

  /** Starts a server until the end of the test. @param address a port, or the path of a socket */
  async serve(address: number | string, script: string): Promise<Started> {
    const server = this.#container.start(this.folder, script)
    this.#t.teardown(() => server.end())
    const isReady = () => {
      if (server.ended() !== null) throw new Error(`${script}\nhas ended: ${server.output()}`)
      return acceptsConnections(
        typeof address === 'number' ? { host: '127.0.0.1', port: address } : { path: address },
      )
    }
    await until(`a server accepts connections at ${address}`, isReady, START_MS_MAX)
    return server
  }

  /** Applies the recipe with the command, and lets the clients trust its certificate. */
  async apply(edits: readonly Edit[] = []): Promise<void> {
    let text = movedTo(dirname(this.folder), readRecipe(this.#recipe))
    for (const [from, to] of edits) {
      const edited = text.replace(from, () => to)
      if (edited === text) throw new Error(`the recipe ${this.#recipe} lacks ${from}`)
      text = edited
    }
    await raftNginx(this.gateway, 'apply', this.gateway.save(`${this.#recipe}.yaml`, text))
    this.#container.trust(await raftNginx(this.gateway, 'cert', 'root'))
  }

  /** A request by curl, which keeps cookies. @param options as words of the shell */
  async fetch(path: string, options = ''): Promise<Fetched> {
    const format = `'{"status": %{http_code}, "url": "%{url_effective}", "headers": %{header_json}}'`
    const curl = `curl -sS --path-as-is -b .cookies -c .cookies -o .body -w ${format}`
    const printed = await this.run(`: >.body; ${curl} ${options} '${this.url}${path}'`)
    const { status, url, headers } = JSON.parse(printed)
    const joined = Object.entries<string[]>(headers).map(([name, all]) => [name, all.join(', ')])
    const body = readFileSync(this.path('.body'), 'utf8')
    return { status, url, headers: Object.fromEntries(joined), body }
  }

  /** Sends a form, and follows redirects. */
  post(path: string, fields: Readonly<Record<string, string>>): Promise<Fetched> {
    const form = new URLSearchParams(fields).toString()
    return this.fetch(path, `-L -H 'Origin: ${this.url}' -e '${this.url}${path}' -d '${form}'`)
  }

  /**
   * Whether nginx writes a request or a response to disk during `action`.
   * It unlinks such a file at once, but the time of its folder changes.
   */
  async spoolsDuring(action: () => Promise<unknown>): Promise<boolean> {
    const folders = ['body', 'proxy'].map(name => join(this.gateway.node.prefix, 'tmp', name))
    const times = () => folders.map(folder => statSync(folder).mtimeMs).join()
    const before = times()
    await action()
    return times() !== before
  }
}

/** @returns the first group of the pattern */
export function found(text: string, pattern: RegExp): string {
  const value = pattern.exec(text)?.[1]
  if (value === undefined) throw new Error(`${pattern} is not in: ${text.slice(0, 3000)}`)
  return value
}
