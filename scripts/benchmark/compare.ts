/** Compares two commits: see `USAGE`. */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { UsageError } from '../lib/command-line.ts'
import { ROOT } from '../lib/layout.ts'
import { parseOptions } from './stores/options.ts'
import { main as measureStores } from './stores.ts'

export const USAGE = `Compares two commits or built checkouts of this repository in one run. Each ratio is HEAD divided by BASE.
Beside it stands that of a second cluster of BASE, which shows the error of the run.

usage: scripts/bench compare BASE HEAD [options of scripts/bench]

A directory is used as it is: "." is this checkout. A commit is exported to a temporary directory and built there. If it
has another package-lock.json, its packages are installed first.
Default: writes, linearizable reads and local reads of the leader's agent with 1, 16, 64 and 256 clients.
--targets gateway compares them through nginx.
In 6 repetitions, the default, each of three clusters has each place in the order twice.
`
const USUAL = [
  '--control',
  '--repetitions',
  '6',
  '--targets',
  'agent',
  '--loads',
  'writes,linearizable-reads,local-reads',
  '--scenarios',
  '',
]

export function main([base, head, ...options]: readonly string[]): Promise<number> {
  if (base === undefined || head === undefined || [base, head].some(word => word.startsWith('-'))) {
    throw new UsageError(
      `two commits or directories must come first, not "${[base, head].join(' ').trim()}"`,
    )
  }
  // A wrong option is refused before the builds, which take minutes.
  parseOptions(['--compare', ROOT, ...options])
  // Ctrl-C also reaches a running build, whose failure ends this process.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined)
  const directory = mkdtempSync(join(tmpdir(), 'raft-nginx-compare-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }))
  const rootOf = (name: string) =>
    existsSync(join(name, 'package.json')) ? name : built(directory, name)
  return measureStores([...USUAL, '--compare', rootOf(base), '--agent', rootOf(head), ...options])
}

/**
 * @returns the directory of the build
 * @throws Error with the output of git, npm or the compiler
 */
function built(directory: string, commit: string): string {
  const id = run('git', ['rev-parse', '--verify', `${commit}^{commit}`], ROOT).trim()
  const root = join(directory, id)
  if (existsSync(root)) return root
  console.error(`${commit}: ${id}`)
  mkdirSync(root)
  const archive = join(directory, `${id}.tar`)
  run('git', ['archive', '-o', archive, id], ROOT)
  run('tar', ['-xf', archive, '-C', root], ROOT)
  rmSync(archive)
  const lock = (folder: string) => readFileSync(join(folder, 'package-lock.json'), 'utf8')
  if (lock(root) === lock(ROOT)) symlinkSync(join(ROOT, 'node_modules'), join(root, 'node_modules'))
  else run('npm', ['ci', '--no-audit', '--no-fund'], root)
  run('npm', ['run', 'build'], root)
  return root
}

function run(program: string, args: readonly string[], cwd: string): string {
  const { status, stdout, stderr, error } = spawnSync(program, [...args], { cwd, encoding: 'utf8' })
  if (status === 0) return stdout
  const said = error?.message ?? `${stdout.slice(-2_000)}${stderr}`
  throw new Error(`${program} ${args.join(' ')}: ${said.trim()}`)
}
