/**
 * The relay process of one host: `raft-nginx relay --config FILE`, or `node agent/dist/relay.js --config FILE`. It uses the
 * agent's configuration and credentials. `server/relay/relay-server.ts` explains what it does.
 */

import { setDefaultResultOrder } from 'node:dns'
import { unwatchFile, watchFile } from 'node:fs'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import { pino } from 'pino'
import { createFilesPrivately } from '../lib/os/files.ts'
import { keepHeapSmall } from '../lib/os/heap-growth.ts'
import { isSmallHost } from '../lib/os/host-memory.ts'
import { journalHooks } from '../lib/os/journal.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { type Config, readConfig } from '../platform/settings/config.ts'
import { isEdge } from '../platform/settings/tree.ts'
import { type PreparedRelay, prepareRelay, relaySettingsOf } from './relay-setup.ts'

const WATCH_MS = 1_000
const IDLE_MS = 86_400_000

createFilesPrivately()
if (isSmallHost()) keepHeapSmall()
// Agents listen on the first address of a name, in this order.
setDefaultResultOrder('ipv4first')
const initial = initialConfig()
const logger = pino({
  level: initial.log.level,
  hooks: journalHooks(),
  base: { node: initial.nodeId, process: 'relay' },
})
if (isEdge(initial)) standIdle()
else void run().catch(fail)

/** An edge reaches the core through its agent only. A container starts a relay all the same, and takes its end for a failure. */
function standIdle(): void {
  logger.info({}, 'an edge has no relay: nginx waits for the agent while that restarts')
  setInterval(() => {}, IDLE_MS)
  const stop = () => process.exit(0)
  process
    .on('SIGHUP', () => {})
    .on('SIGTERM', stop)
    .on('SIGINT', stop)
}

async function run(): Promise<void> {
  let prepared = prepareRelay(relaySettingsOf(initial), logger)
  /** Reloads and the stop are chained to this, so that they never overlap. */
  let running = prepared.start()
  const watch = () => {
    for (const file of prepared.files) watchFile(file, { interval: WATCH_MS }, reload)
  }
  const reload = () => {
    const next = reread(prepared)
    if (next === prepared) return
    for (const file of prepared.files) unwatchFile(file)
    prepared = next
    watch()
    running = running.then(relay => relay.close()).then(next.start)
    running.catch(fail)
  }
  const stop = () => {
    running = running.then(relay => relay.close()).then(() => process.exit(0), fail)
  }
  watch()
  process.on('SIGHUP', reload).on('SIGTERM', stop).on('SIGINT', stop)
  await running
}

/** Reads configuration and credentials again. @returns another relay if settings have changed that need one */
function reread(current: PreparedRelay): PreparedRelay {
  try {
    const settings = relaySettingsOf(configIn(initial.file))
    if (!isDeepStrictEqual(settings, current.settings)) return prepareRelay(settings, logger)
  } catch (error) {
    logger.error(
      {},
      `cannot reload the configuration, so the old configuration stays in use: ${messageOf(error)}`,
    )
  }
  current.reloadCredentials()
  return current
}

/** @throws Error with all faults of the configuration */
function configIn(file: string): Config {
  const result = readConfig({ file, env: process.env, overrides: {} })
  if (result.kind === 'faults') throw new Error(result.faults.join('\n'))
  return result.config
}

function initialConfig(): Config {
  try {
    const { config: file } = parseArgs({ options: { config: { type: 'string' } } }).values
    if (file === undefined) throw new Error('usage: raft-nginx relay --config FILE')
    const config = configIn(file)
    relaySettingsOf(config)
    return config
  } catch (error) {
    process.stderr.write(`${messageOf(error)}\n`)
    return process.exit(2)
  }
}

function fail(error: unknown): never {
  logger.fatal({ err: error }, `cannot relay: ${messageOf(error)}`)
  return process.exit(1)
}
