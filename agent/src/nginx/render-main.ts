/** Renders nginx's configuration for one node and installs it: see `USAGE`. An overview is in render/render.ts. */

import { existsSync } from 'node:fs'
import path from 'node:path'
import { entryFile } from '../lib/os/package-files.ts'
import { guardOutput } from '../lib/os/whole-output.ts'
import { messageWithCauses } from '../lib/pure/error-message.ts'
import { COMPILED_LINK } from './config/includes.ts'
import type { WorkerLimits } from './config/raised-limits.ts'
import { fitHttp2File } from './http2-file.ts'
import { hasSharedDict, type NginxResult, runNginx } from './nginx-binary.ts'
import { type CommandLine, parseCommandLine, USAGE } from './render/command-line.ts'
import { inputFrom, MAIN_FILE, required } from './render/gather.ts'
import type { RenderOptions } from './render/input.ts'
import { installDropIn, installPrefix, removeStaleSocket } from './render/install.ts'
import { render } from './render/render.ts'
import { mendTrafficFiles, trafficGroupOf } from './traffic-logs.ts'

export const LEFT_OUT =
  "This nginx has no njs 0.8 or later. Reads from nginx's memory are left out, a change of rules needs a reload, and limits count for each gateway."

/** What is about to be installed. */
export interface Installation {
  readonly folder: string
  /** name relative to the folder → text */
  readonly files: ReadonlyMap<string, string>
  readonly reloads: boolean
}

/** Returns the exit code. @param approve is asked before anything is installed; false ends the run with success */
export async function main(
  args: readonly string[],
  approve: (installation: Installation) => boolean = () => true,
): Promise<number> {
  const line = parseCommandLine(args)
  if (line.help) {
    process.stdout.write(USAGE)
    return 0
  }
  const binary = line.nginx ?? (existsSync('/usr/sbin/nginx') ? '/usr/sbin/nginx' : 'nginx')
  const input = await inputFrom(line, binary)
  const rendering = render(input)
  if (rendering.kind === 'rejected') {
    for (const fault of rendering.faults) process.stderr.write(`${fault}\n`)
    return 1
  }
  if (!line.check && !approve(installationOf(line, rendering.files))) return 0
  const { traffic, socket } = input.options
  if (traffic) mendTrafficFiles(traffic.directory, trafficGroupOf(socket))
  const result = await install(line, { binary, files: rendering.files, edge: input.options.edge })
  process.stderr.write(result.text)
  if (input.options.edge === null && !hasSharedDict(binary, input.options.jsModule)) {
    process.stderr.write(`${LEFT_OUT}\n`)
  }
  return result.ok ? 0 : 1
}

/**
 * The files that a command line with `--drop-in` would install: name relative to nginx's directory → text.
 * @param raised the limits that nginx.conf is about to get, unless it has higher ones
 * @throws Error with all faults of the input
 */
export async function renderDropIn(
  args: readonly string[],
  raised: WorkerLimits | null,
): Promise<Map<string, string>> {
  const line = parseCommandLine(args)
  const input = await inputFrom(line, required(line.nginx, '--nginx'))
  // This version's scripts will be beside the bundle, but an installation copies them only later.
  const ownScripts = path.dirname(input.options.bundle)
  const { connections, openFiles } = input.options.workerLimits
  const workerLimits = {
    connections: Math.max(connections, raised?.connections ?? 0),
    openFiles: Math.max(openFiles, raised?.openFiles ?? 0),
  }
  const rendering = render({ ...input, options: { ...input.options, ownScripts, workerLimits } })
  if (rendering.kind === 'rejected') throw new Error(rendering.faults.join('\n'))
  return new Map([...rendering.files].filter(([name]) => name !== MAIN_FILE))
}

interface Rendered {
  readonly binary: string
  readonly files: ReadonlyMap<string, string>
  readonly edge: RenderOptions['edge']
}

function installationOf(line: CommandLine, rendered: ReadonlyMap<string, string>): Installation {
  const folder = path.resolve(line['drop-in'] ?? required(line.prefix, '--prefix or --drop-in'))
  // With --drop-in, the main file is the operator's.
  const own = [...rendered].filter(([name]) => name !== MAIN_FILE || line['drop-in'] === undefined)
  return { folder, files: new Map(own), reloads: line.reload }
}

/** Tests the files, installs them if the test passes, and reloads nginx if `--reload` is given. */
async function install(line: CommandLine, { binary, files, edge }: Rendered): Promise<NginxResult> {
  const isDropIn = line['drop-in'] !== undefined
  const { folder, files: own } = installationOf(line, files)
  const mainFile = path.join(folder, MAIN_FILE)
  const nginxArgs = isDropIn ? ['-c', mainFile] : ['-p', folder, '-c', mainFile]
  if (!line.check) fitHttp2File(binary, path.join(folder, COMPILED_LINK))
  let result: NginxResult
  if (isDropIn) {
    const test = () => runNginx(binary, ['-t', '-q', ...nginxArgs])
    result = installDropIn(folder, own, test, line.check)
  } else {
    const test = (file: string) => runNginx(binary, ['-t', '-q', '-p', folder, '-c', file])
    result = installPrefix(folder, files, test, line.check)
    if (result.ok && !line.check && edge !== null) await removeStaleSocket(edge.socket)
  }
  return result.ok && line.reload && !line.check ? reload(binary, nginxArgs) : result
}

function reload(binary: string, nginxArgs: readonly string[]): NginxResult {
  const result = runNginx(binary, ['-s', 'reload', ...nginxArgs])
  if (result.ok) return result
  const text = `the files are installed, but nginx could not be reloaded:\n${result.text}`
  return { ok: false, text }
}

if (process.argv[1] === entryFile('gateway/render-main')) {
  guardOutput()
  process.exitCode = 1
  main(process.argv.slice(2)).then(
    code => {
      process.exitCode = code
    },
    error => process.stderr.write(`${messageWithCauses(error)}\n`),
  )
}
