/** The limits for the handlers, timers and actions of a machine with a database. */

import { HANDLERS_MAX } from '../../src/machines/shared/call-counts.ts'
import { NOTED_LINES_BYTES } from '../../src/machines/shared/handler-note.ts'
import { VISITOR_LIMITS } from '../../src/machines/shared/visitor-limits.ts'
import { SHORT_RESULT_BYTES } from '../../src/sdk/engine/idempotency.ts'
import { KEPT, LOG_CHARS_MAX } from '../../src/types/machine-logs.ts'
import { bytes, constantIn, count, numberIn, time } from './source-figures.ts'

const FOLDER = 'sdk/machine/database'
const FRESHNESS = 'machines/process/freshness.ts'
const SENT = 'machines/process/sent-commands'

export const HANDLERS: Readonly<Record<string, string>> = {
  'result of a command or query': bytes(constantIn(FOLDER, 'RESULT_BYTES_MAX')),
  'message and data of a `reject`': bytes(constantIn(FOLDER, 'REJECTION_BYTES_MAX')),
  'short result of a command, in bytes': count(SHORT_RESULT_BYTES),
  'medium result of a command': bytes(constantIn(FOLDER, 'MEDIUM_RESULT_BYTES')),
  'room for the stored results of up to 16 KiB, and again for longer ones': bytes(
    constantIn(FOLDER, 'QUEUE_BYTES'),
  ),
  'failed commands in a row that a repeated route can skip': count(
    constantIn('sdk/machine/contract', 'FREE_POSITIONS_MAX'),
  ),
  'queries of a route that the leader must check': count(numberIn(FRESHNESS, 'QUERIES = { MAX: ')),
  'arguments of those queries': bytes(numberIn(FRESHNESS, ', BYTES_MAX: ')),
  'wait of a query for the leader, once its route has called a command': time(
    constantIn('machines/agent/machine.ts', 'BARRIER_MS'),
  ),
  '`caller.auth` that goes along with a command': bytes(constantIn(SENT, 'AUTH_BYTES_MAX')),
  'a command on its way, where `"` and `\\` count as 4 bytes, and control characters as up to 7':
    bytes(VISITOR_LIMITS.commandsBytes),
  'results of the commands that a route calls together': bytes(
    constantIn(SENT, 'REPLY_RESULTS_BYTES'),
  ),
  'calls that throw `REQUEST_MOVED` in the first run of a route': count(
    constantIn('machines/shared', 'MOVED_ERRORS_MAX'),
  ),
  'running routes for which the leader keeps an `auth`': count(constantIn(SENT, 'REMEMBERED_MAX')),
  'wait of a command for a leader that takes it, once its route has written or responded': time(
    constantIn('machines/agent/leader', 'CONTINUATION_MS'),
  ),
  "age of a route's last command or response, up to which a deployment waits for it": time(
    constantIn('machines/shared', 'OPEN_MS'),
  ),
  'wait of a deployment for routes that have written, and for `waitUntil`': time(
    constantIn('machines/agent/deployments', 'DRAIN_MS'),
  ),
  'arguments of a timer': bytes(constantIn(FOLDER, 'TIMER_ARGUMENTS_BYTES_MAX')),
  'delay of a timer, in days': count(constantIn(FOLDER, 'DELAY_DAYS_MAX')),
  "wait for the asynchronous schema of a timer's command": time(
    constantIn(FOLDER, 'SCHEMA_WAIT_MS'),
  ),
  'time of an action': time(constantIn(FOLDER, 'ACTION_MS_DEFAULT')),
  'largest `actionTimeoutMs`': time(constantIn(FOLDER, 'ACTION_MS_MAX')),
  'concurrent actions of a machine in their first attempt': count(numberIn(FOLDER, ', action: ')),
  'concurrent actions of a machine that are tried again': count(
    numberIn(FOLDER, "'action-retry': "),
  ),
  '`console` lines that are kept': count(KEPT.console.lines),
  'characters of those lines together': count(KEPT.console.chars),
  'errors that are kept': count(KEPT.error.lines),
  'characters of those errors together': count(KEPT.error.chars),
  'characters of one line or error, with its stack': count(LOG_CHARS_MAX),
  'last lines of a handler that ends its process': bytes(NOTED_LINES_BYTES),
  'handlers with metrics of their own': count(HANDLERS_MAX),
}
