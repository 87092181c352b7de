/** An author's folder, which is empty at first, and the terminal in which they run `raft-nginx`. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Test } from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'

const PRINT_MS = 60_000

export interface Terminal {
  readonly pid: number
  /** Waits for a match after the previous one. */
  prints(pattern: RegExp): Promise<string>
  type(line: string): void
  /** By default, presses Ctrl-C. @returns the exit status */
  stop(signal?: NodeJS.Signals): Promise<number | null>
}

/** Copies the files of the npm package, as if it was built without a C compiler. @returns the command `raft-nginx` */
export function copyOfPackage(t: Test): string {
  const root = temporaryDirectory(t)
  const { bin, files, dependencies, optionalDependencies } = JSON.parse(
    readFileSync(join(ROOT, 'package.json'), 'utf8'),
  )
  const filter = (path: string) => !path.endsWith('.so')
  for (const name of ['package.json', ...files])
    cpSync(join(ROOT, name), join(root, name), { recursive: true, filter })
  for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) {
    const link = join(root, 'node_modules', name)
    mkdirSync(dirname(link), { recursive: true })
    symlinkSync(join(ROOT, 'node_modules', name), link)
  }
  return join(root, bin['raft-nginx'])
}

export class Project {
  readonly folder: string
  /** The words that start `raft-nginx`. */
  readonly command: readonly string[]

  /** @param wrapper a command that executes its further arguments */
  constructor(t: Test, program: string, wrapper: readonly string[] = [], node = process.execPath) {
    this.folder = temporaryDirectory(t)
    this.command = [...wrapper, node, program]
  }

  /** By a rename, as vim and JetBrains do. */
  readonly save = (name: string, content: string): void => {
    const path = join(this.folder, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(join(this.folder, 'draft~'), content)
    renameSync(join(this.folder, 'draft~'), path)
  }

  /** It runs until `stop`, or the end of the test. */
  start(t: Test, ...args: string[]): Terminal {
    const [first, ...rest] = this.command
    const child = spawn(first, [...rest, ...args], { cwd: this.folder })
    const closed = once(child, 'close')
    let unread = ''
    for (const stream of [child.stdout, child.stderr]) stream.on('data', part => (unread += part))
    const stop = async (signal: NodeJS.Signals = 'SIGINT') => {
      child.kill(signal)
      return (await closed)[0]
    }
    t.teardown(() => stop())
    return {
      pid: child.pid ?? 0,
      async prints(pattern) {
        const what = `it prints ${pattern}`
        const isSettled = () => pattern.test(unread) || child.stdout.closed
        await until(what, isSettled, PRINT_MS).catch(() => {})
        const found = pattern.exec(unread)
        if (found === null) throw new Error(`expected that ${what}, but it has printed:\n${unread}`)
        unread = unread.slice(found.index + found[0].length)
        t.pass(what)
        return found[0]
      },
      type: line => void child.stdin.write(`${line}\n`),
      stop,
    }
  }
}
