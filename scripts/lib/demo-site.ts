/** The site that `run` starts, and its two backends. */

import { type ChildProcess, execFile, fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { replaceDurablySync } from '../../agent/src/lib/os/files.ts'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import { CLI_PROGRAM, wantsCompiler } from './compiler-server.ts'
import { agentUrl, type NodePlace, type Place, ROOT } from './layout.ts'
import { serverEnvironment } from './processes.ts'

const NAMES = ['demo.localhost', 'localhost', '127.0.0.1']
/** name → its port, counted from the cluster's first */
const BACKENDS = { blue: 91, green: 92 }

export interface DemoSite {
  /** for the user: where the site is, or why there is none */
  readonly text: string
  stop(): Promise<void>
}

/** The store is of use without the site, so a failure only changes the text. */
export async function startDemoSite(place: Place, signal: AbortSignal): Promise<DemoSite> {
  const [first] = place.nodes
  if (first === undefined || !wantsCompiler(place, first)) return { text: '', stop: async () => {} }
  const backends = Object.entries(BACKENDS).map(([name, offset]) => {
    const port = place.shape.basePort + offset
    const child = fork(join(ROOT, 'scripts/lib/demo-backend.ts'), [name, String(port)])
    return { name, child, address: `127.0.0.1:${port}`, exited: once(child, 'exit') }
  })
  const stop = async (): Promise<void> => {
    for (const { child } of backends) child.kill('SIGKILL')
    await Promise.all(backends.map(({ exited }) => exited))
  }
  try {
    await Promise.all(backends.map(({ child }) => listening(child)))
    const servers = backends.map(({ address }) => address)
    await setOnce(first, servers, signal)
    const sites = place.nodes.map(
      ({ id, sitePorts }) =>
        `  ${id}  http://localhost:${sitePorts?.http}  https://localhost:${sitePorts?.https}`,
    )
    const behind = backends.map(
      ({ name, address, child }) => `  ${name.padEnd(5)}  ${address}  process ${child.pid}`,
    )
    const lines = [`The site ${NAMES[0]}:`, '', ...sites, '', 'Its backends:', '', ...behind]
    return { text: lines.join('\n'), stop }
  } catch (error) {
    return { text: `The demo site is not active: ${messageOf(error)}`, stop }
  }
}

function listening(child: ChildProcess): Promise<void> {
  return new Promise((resolve, reject) => {
    child.once('message', fault => (fault === '' ? resolve() : reject(new Error(String(fault)))))
    child.once('exit', () => reject(new Error('a backend has ended')))
  })
}

/** Only the first run sets the site, so that the user's changes to it, and its removal, last. */
async function setOnce(node: NodePlace, servers: readonly string[], signal: AbortSignal) {
  const note = join(node.directory, 'demo-site')
  if (existsSync(note) && readFileSync(note, 'utf8') === servers.join()) return
  const words = ['site', 'set', ...NAMES, '--to', ...servers, '--check', '/health', '--keep-http']
  const args = [join(ROOT, CLI_PROGRAM), ...words, '--endpoint', agentUrl(node)]
  // A context or token of the user is meant for another cluster.
  const env = serverEnvironment()
  try {
    await promisify(execFile)(process.execPath, args, { env, signal })
  } catch (error) {
    const { stdout = '', stderr = '' } = error as { stdout?: string; stderr?: string }
    throw new Error(`${stdout}${stderr}`.trim() || messageOf(error), { cause: error })
  }
  replaceDurablySync(note, servers.join())
}
