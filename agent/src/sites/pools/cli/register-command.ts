/**
 * `raft-nginx pool register` keeps a backend in a pool for as long as the command runs;
 * membership.ts sends the renewals. The command can also start the backend as a child process:
 *
 *     raft-nginx pool register shop 10.0.0.8:3000 -- node server.js
 *
 * On SIGTERM or Ctrl-C, it first takes the backend out of the pool, then waits for the open
 * requests, and only then stops the child. With `--once`, it registers the backend and returns.
 */
import { spawn } from 'node:child_process'
import { InvalidArgumentError, Option } from 'commander'
import { did, reportChange } from '../../../cli/changes.ts'
import { jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { codeOf } from '../../../lib/os/files.ts'
import { parseDuration } from '../../../lib/pure/duration.ts'
import type { RuleVersion } from '../../../types/rules/groups.ts'
import { readRule } from '../../changes/cli/changes.ts'
import { confirmWithEdges, requireActiveOnMembers } from '../../changes/cli/confirm.ts'
import {
  awaitVerdict,
  FIRST_REPORT_TIMEOUT_MS,
  readMemberReports,
  reportAndConfirm,
} from '../../changes/cli/wait.ts'
import { POLICIES } from '../../model/gateways/policies.ts'
import {
  REGISTER_PATH,
  type Registered,
  registration,
  TTL_MS,
  TTL_MS_DEFAULT,
} from '../../model/pools/api-types.ts'
import { REGISTERED_ADDRESS } from '../addresses.ts'
import { parseWait } from './drain-wait.ts'
import { PoolMembership, type RegistrationBody } from './membership.ts'
import { parseBackend } from './stored-pool.ts'

/** The default of `--wait`. */
const LEAVE_MS = 30_000

interface Options {
  /** Lifetime of the registration, in ms. */
  readonly ttl: number
  /** Time to wait for open requests, in ms. */
  readonly wait: number
  readonly backup?: boolean
  /** False with `--no-probe`, which renews even while the backend accepts no connections. */
  readonly probe: boolean
  readonly once?: boolean
}

export function addRegisterCommand(pool: Command): void {
  const ttl = new Option(
    '--ttl <duration>',
    'remove the backend from the pool this long after its last renewal',
  )
  const wait = new Option('--wait <time>', 'after SIGTERM, how long its requests may go on')
  pool
    .command('register')
    .description('keep a backend in a pool while it runs; creates the pool if it does not exist')
    .argument('<pool>', 'its name')
    .argument('<backend>', 'HOST:PORT or unix:/PATH, optionally with *WEIGHT')
    .argument(
      '[command...]',
      'after --: the command that starts the backend; it is stopped after the backend has left the pool',
    )
    .addOption(ttl.argParser(parseTtl).default(TTL_MS_DEFAULT, `${TTL_MS_DEFAULT / 1000}s`))
    .addOption(wait.argParser(parseWait).default(LEAVE_MS, `${LEAVE_MS / 1000}s`))
    .option('--backup', 'it gets requests only while the others cannot')
    .option('--no-probe', 'renew even while this host cannot connect to the backend')
    .option('--once', 'register or renew once, and return')
    .examples(
      'raft-nginx pool register shop 10.0.0.8:3000 -- node server.js',
      "raft-nginx pool register shop '10.0.0.8:80*3' --ttl 30s",
    )
    .writes(register)
}

function parseTtl(text: string): number {
  const { data: ms } = TTL_MS.safeParse(parseDuration(text))
  if (ms !== undefined) return ms
  throw new InvalidArgumentError('It must be a duration from 2s to 1h, such as 10s.')
}

/**
 * Builds and validates the body of the registration request. The agent would validate the body too,
 * but only after the backend has been started. A typing error should be reported before that.
 */
function registrationOf(
  pool: string,
  backend: string,
  { ttl: ttlMs, backup }: Options,
): RegistrationBody {
  const { address, weight } = parseBackend(backend)
  const body = { pool, address, weight, ttlMs, ...(backup && { backup }) }
  const { error } = registration.extend({ address: REGISTERED_ADDRESS }).safeParse(body)
  if (error) throw usageError(`${error.issues[0]?.path.join('.')}: ${error.issues[0]?.message}`)
  return body
}

async function register(
  context: Context,
  ...[pool, backend, command, options]: [string, string, string[], Options]
): Promise<void> {
  const body = registrationOf(pool, backend, options)
  if (options.once && command.length > 0)
    throw usageError('--once cannot be combined with a command to start')
  if (options.once || context.preview) return registerOnce(context, body)

  // `stop` aborts at the first SIGTERM or Ctrl-C.
  const stop = context.interrupt()
  const child = command.length > 0 ? startBackend(context, command) : null
  const membership = new PoolMembership(context, body, options.probe)
  try {
    await membership.keepRegistered(child ? AbortSignal.any([stop, child.ended]) : stop)

    // A child that has exited has no requests to wait for. Each call of `context.interrupt()` waits
    // for one more signal: the second signal ends the wait, and a further one kills the child.
    const waitMs = child?.ended.aborted ? 0 : options.wait
    await membership.leave(waitMs, context.interrupt())
  } finally {
    await child?.stop(context.interrupt())
  }

  if (child?.failure()) throw failure(`${command[0]} ${child.failure()}`)
}

async function registerOnce(context: Context, body: RegistrationBody): Promise<void> {
  const request = { ...jsonRequest('POST', REGISTER_PATH, body), repeatable: true }
  const json = context.preview ? {} : parseBody<Registered>(await context.client.expect(request))
  // `did` returns "registered", or "would register" in a preview.
  const line = `${did(context, 'register')} ${body.address} in pool ${body.pool} for ${body.ttlMs / 1000} s`
  const output = { summary: [line], json }
  if (context.preview) return reportChange(context, output)
  await reportAndConfirm(context, output, confirmContext => confirmPool(confirmContext, body.pool))
}

/** Waits until the gateways have applied the registration, and fails if they do not. */
async function confirmPool(context: Context, pool: string): Promise<void> {
  // Each member reports which changes its gateway has applied. `reports.first` is the first round
  // of these reports, which has the short timeout `FIRST_REPORT_TIMEOUT_MS`.
  const reports = await readMemberReports(context, FIRST_REPORT_TIMEOUT_MS)
  // `awaitVerdict` polls the reports, with the timeouts for rules (`POLICIES.rules`).
  // `requireActiveOnMembers` throws unless the change is then active on the members.
  if (!reports.first.hasEdges)
    return requireActiveOnMembers(
      await awaitVerdict(context, { pools: [pool] }, POLICIES.rules, reports),
    )
  // The pool's rule tells which group of gateways must have the change.
  const { rule } = await readRule<RuleVersion>(context, 'pool', pool)
  await confirmWithEdges(context, { versions: [rule], pools: [pool] }, POLICIES.rules)
}

/**
 * Starts the backend as a child process. In the result, `ended` aborts when the child exits.
 * `failure` returns why the child has failed, or an empty string if it has not.
 */
function startBackend({ stdin, env }: Context, [program = '', ...args]: readonly string[]) {
  // Ctrl-C reaches a terminal's whole process group, but the backend must keep running until its
  // requests have ended. So in a terminal, the child gets a process group of its own.
  const detached = stdin.isTTY === true
  const child = spawn(program, args, { stdio: 'inherit', detached, env })
  const ended = new AbortController()
  let failureText = ''
  let isStopping = false
  const exited = new Promise<void>(resolve => {
    const recordEnd = (text: string): void => {
      failureText ||= text
      ended.abort()
      resolve()
    }
    child.once('error', error => recordEnd(`cannot be started (${codeOf(error) ?? error.message})`))
    child.once('exit', (code, signal) => {
      // A shell exits with status 143 (128 + 15) after SIGTERM.
      const isCleanExit = code === 0 || (isStopping && (signal === 'SIGTERM' || code === 143))
      recordEnd(isCleanExit ? '' : `has ended with ${signal ?? `status ${code}`}`)
    })
  })

  const kill = (signal: NodeJS.Signals): void => {
    if (ended.signal.aborted || child.pid === undefined) return
    process.kill(detached ? -child.pid : child.pid, signal)
  }
  return {
    ended: ended.signal,
    failure: () => failureText,
    /** Sends SIGTERM and waits for the child to exit. Sends SIGKILL when `force` aborts. */
    async stop(force: AbortSignal): Promise<void> {
      isStopping = true
      kill('SIGTERM')
      force.addEventListener('abort', () => kill('SIGKILL'))
      await exited
    },
  }
}
