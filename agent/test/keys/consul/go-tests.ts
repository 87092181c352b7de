/** Builds Go programs and runs Go tests in the module of the folder `go-client`. */

import { execFile, spawn, spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'

export const GO_MODULE = join(import.meta.dirname, 'go-client')

/** Go's own installer does not change the PATH. */
const INSTALLED = '/usr/local/go/bin/go'
const GO = existsSync(INSTALLED) ? INSTALLED : 'go'
const DOWNLOAD_MS_MAX = 120_000
/** Without C code, which takes longer to compile. */
const ENV = { ...process.env, CGO_ENABLED: '0' }

/**
 * Downloads the modules in `go.mod` unless they are there.
 * @returns why Go cannot be used, or null
 */
export function ensureGoModules(): string | null {
  const options = { cwd: GO_MODULE, encoding: 'utf8', timeout: DOWNLOAD_MS_MAX } as const
  const { status, stderr, error } = spawnSync(GO, ['mod', 'download'], options)
  if (status === 0) return null
  if (error !== undefined) return `Go is missing: ${error.message}`
  return `Go cannot download modules: ${stderr.trim().slice(-300)}`
}

/** Builds one source file of the module. */
export async function buildGo(file: string, program: string): Promise<void> {
  const args = ['build', '-buildvcs=false', '-o', program, file]
  await promisify(execFile)(GO, args, { cwd: GO_MODULE, env: ENV })
}

/** A test with its subtests, or a whole package. */
export interface GoTest {
  readonly name: string
  readonly result: 'pass' | 'fail' | 'skip'
  readonly output: string
}

/** A line of `go test -json`. */
interface GoEvent {
  readonly Action: string
  readonly Package?: string
  readonly Test?: string
  readonly Output?: string
}

/** Runs `go test` and reports each test and package when it ends. */
export async function runGoTests(
  args: readonly string[],
  env: Readonly<Record<string, string>>,
  report: (test: GoTest) => void,
): Promise<void> {
  const child = spawn(GO, ['test', '-json', '-count=1', '-vet=off', ...args], {
    cwd: GO_MODULE,
    env: { ...ENV, ...env },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const outputs = new Map<string, string>()
  for await (const line of createInterface({ input: child.stdout })) {
    const { Action, Package = '', Test = '', Output = '' }: GoEvent = JSON.parse(line)
    const [test = ''] = Test.split('/')
    const name = `${Package} ${test}`.trim()
    const output = (outputs.get(name) ?? '') + Output
    outputs.set(name, output)
    const isEnd = Action === 'pass' || Action === 'fail' || Action === 'skip'
    if (isEnd && test === Test) report({ name, result: Action, output })
  }
}
