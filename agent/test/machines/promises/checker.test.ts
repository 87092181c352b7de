/** For each promise, histories that the checker rejects, and the exceptions that it accepts. */
import t from 'tap'
import { check } from './checker.ts'
import {
  type Attempt,
  AUTHORS_MARK,
  type FaultKind,
  type History,
  PLANNED_REJECTION,
  type RouteEvent,
} from './history.ts'

const ERRORS = {
  throws: { status: 500, code: 'INTERNAL', message: 'the command has failed' },
  rejected: { status: 409, code: PLANNED_REJECTION, message: '' },
  unknown: { status: 504, code: 'COMMIT_UNKNOWN', message: 'may still take effect' },
  moved: { status: 503, code: 'REQUEST_MOVED', message: 'nothing was changed' },
  refused: { status: 401, code: 'UNAUTHENTICATED', message: '' },
  reused: { status: 422, code: 'KEY_REUSED', message: '' },
}

/**
 * Makes the history of one request from words, in the order of time:
 *
 *     attempt, run      begins one; an attempt begins its first run too. `other` is an attempt of another caller
 *     a, a=1, a:throws  calls the command `a`; it returns row 1; it fails. `a+` stores a row, and `a!` does all three with success
 *     read:1,2          a query that finds these rows
 *     write             another client's row is acknowledged
 *     respond:200       the route responds. `said:503` is a problem of raft-nginx, and `own:503` one that the author has made
 *     fault:lag         a fault that is over at once. `crash` ends the process of the runs
 */
function historyOf(story: string, options: Partial<Attempt & History> & { edge?: true }): History {
  const history = { attempts: [], runs: [], writes: [], faults: [], rows: [], ...options }
  const { attempts, runs, writes, faults, rows } = history
  let at = 0
  let calls: string[] = []
  const note = (event: RouteEvent) => runs.at(-1).events.push({ ...event, at })
  const store = (id: string, attempt: string | null = attempts.at(-1).id) =>
    String(rows.push({ row: String(rows.length + 1), request: 'r', id, attempt }))
  const receive = (status: string, body: string) => {
    attempts.at(-1).response = { status: Number(status), body }
  }
  const words = {
    attempt(_: string, caller = 'visitor') {
      const id = `attempt ${attempts.length}`
      attempts.push({ id, request: 'r', caller, hasKey: false, response: null, ...options })
      words.run()
    },
    other: () => words.attempt('', 'client'),
    run() {
      const attempt = attempts.at(-1).id
      runs.push({ attempt, node: 'n', isOnVoter: !options.edge, beganAt: at, events: [] })
      calls = []
    },
    read(found: string) {
      const call = calls.push('read') - 1
      note({ kind: 'query', call })
      note({ kind: 'read', call, rows: found.split(',') })
    },
    write: () => writes.push({ request: 'r', row: store('write', null), at }),
    respond: (status: string) => note({ kind: 'responded', status: Number(status) }),
    said: (status: string) => receive(status, '{}'),
    own: (status: string) => receive(status, `${AUTHORS_MARK}; nothing was changed`),
    fault: (kind: FaultKind) => faults.push({ kind, from: at, to: at }),
    crash: () => faults.push({ kind: 'process-crash', node: 'n', from: at, to: at }),
  }
  const signs = {
    '': (id: string) => note({ kind: 'command', call: calls.push(id) - 1, id, mayThrow: true }),
    '+': (id: string) => store(id),
    '=': (id: string, row: string) => note({ kind: 'returned', call: calls.lastIndexOf(id), row }),
    ':': (id: string, error: string) =>
      note({ kind: 'failed', call: calls.lastIndexOf(id), error: ERRORS[error] }),
    '!'(id: string) {
      signs[''](id)
      signs['='](id, store(id))
    },
  }
  for (const word of `attempt ${story}`.split(' ')) {
    const [, name, sign, value] = /^([a-z]+)([=:+!]?)(.*)$/.exec(word)
    at++
    if (name in words) words[name](value)
    else signs[sign](name, value)
  }
  return history
}

const KEY = { hasKey: true }
type Case = [name: string, story: string, options?: Parameters<typeof historyOf>[1]]

const CASES: Record<string, { rejects: Case[]; accepts: Case[] }> = {
  once: {
    rejects: [
      ['a second run stores it again', 'a! run a!'],
      ['so after an unknown outcome', 'a a+ a:unknown run a!'],
      ['a retry with the key stores it again', 'a! attempt a!', KEY],
      ['also one that the route had called again', 'a a:throws a! attempt a!', KEY],
      ['a retry is not recognized', 'a! attempt a a:reused', KEY],
    ],
    accepts: [
      ['a retry gets the first result', 'a! attempt a a=1', KEY],
      ['a retry without a key', 'a! attempt a!'],
      ['the key is forgotten', 'a! fault:key-forgotten attempt a!', KEY],
      ['another caller', 'a! other a!', KEY],
      ['the route asks twice', 'a a+ fault:lag a:unknown a!'],
      ['a retry with another command', 'a! attempt b b:reused', KEY],
    ],
  },
  true: {
    rejects: [
      ['a command has returned, and is not stored', 'a a=9'],
      ['503 after a command', 'a! said:503'],
      ['421 before a late command', 'said:421 a!'],
      ['a command is stored although it has failed', 'a a+ a:throws'],
      ['the route hears it after a command', 'a! b fault:lag b:moved'],
    ],
    accepts: [
      ["an author's own response", 'a! own:503'],
      ['504 after a command', 'a! said:504'],
      ['503 for a retry that has stored nothing', 'a! attempt said:503', KEY],
    ],
  },
  fresh: {
    rejects: [
      ['before the first command', 'write read: a!'],
      ['after the first command', 'a! write read:1 b!'],
      ['the route misses its own write', 'a! read: b!'],
      ['after the first command of a stream', 'respond:200 a! write read:1 b!'],
      ['the outcome is unknown', 'write read: a a+ fault:lag a:unknown'],
    ],
    accepts: [
      ['the write came after the query', 'read: write a!'],
      ['the request has moved', 'write read: a a:moved run read:1 a!'],
      ['no command follows', 'a! write read:1'],
      ['the response has begun', 'write read: respond:200 a! b!'],
      ['it has begun without awaiting the command', 'write read: a respond:200 a+ a=2'],
    ],
  },
  'one run': {
    rejects: [
      ['a retry stores the failed command', 'a a:throws b! attempt a!', KEY],
      ['so does a second run', 'a a:throws b! run a!', KEY],
      ['its outcome was unknown', 'a fault:lag a:unknown b! attempt a!', KEY],
      ['an earlier attempt has stored it', 'a! attempt a fault:lag a:unknown b!', KEY],
    ],
    accepts: [
      ['the retry gets the failure', 'a a:throws b! attempt a a:throws b b=1', KEY],
      ['nothing was stored after it', 'b! a a:throws attempt b b=1 a!', KEY],
      ['they were called together', 'a b b+ a:throws b=1 attempt a! b b=1', KEY],
      ['the route has called it again', 'a a:throws b! a a:throws attempt a!', KEY],
      ['without a key', 'a a:throws b! attempt a!'],
    ],
  },
  alike: {
    rejects: [
      ["the visitor's token has expired", 'respond:200 fault:visitor-token-expiry a a:refused'],
      ['a command never ends', 'respond:200 a'],
      ['the leader has changed earlier', 'a! fault:handover b b:unknown'],
      ['a request moves, and does not begin again', 'a a:moved'],
      ['the same after a handover', 'fault:handover a a:moved said:503'],
      ['a busy row fails a confirmed query', 'a! read:1 write b b:unknown'],
      ['a stream loses its first command to a query', 'read: write respond:200 a a:unknown'],
      ['a route with a key is forgotten', 'a! b b:unknown', KEY],
      ['a request that moves is refused without a cause', 'a a:moved said:403'],
      ['it is lost, and its token ends later', 'a a:moved said:503 fault:store-token-end'],
      ['a 500 closes the request', 'a fault:lag a:moved respond:500 own:500 b b:unknown'],
      ['a lost reply fails a route without a query', 'a a+ fault:lag a:unknown b b:unknown'],
      ['the lost command has changed nothing', 'read: a fault:lag a:unknown b b:unknown'],
      ['a reply has confirmed the query', 'read: a! b b+ fault:lag b:unknown c c:unknown'],
    ],
    accepts: [
      ['the command itself fails', 'a a:rejected b b:throws'],
      ['on an edge', 'respond:200 a a:refused', { edge: true }],
      ['in memory', 'respond:200 a a:refused', { hasDatabase: false }],
      ['after a deployment', 'a! fault:deployment b b:unknown'],
      ["after the end of a store's token", 'a! fault:store-token-end b b:refused'],
      ['that token ends while the request moves', 'a a:moved fault:store-token-end said:403'],
      ['a lost command has changed a query', 'read: a a+ fault:lag a:unknown b b:unknown'],
      ['an auth that is not plain data', 'respond:200 a a:refused', { hasPlainAuth: false }],
      ['a route with a key loses its leader', 'a! fault:new-leader b b:unknown', KEY],
      ['fresh forbids it', 'a! write read:1 b b:unknown'],
      ['the leader is lost during the call', 'a fault:new-leader a:unknown'],
      ['its gateway has given up on a leader that hung', 'fault:lag said:504 a a:moved'],
      ['the process has crashed', 'a crash'],
      ['a 421 has closed the request', 'respond:421 a a:unknown'],
      ['so has a 503 in place of its 500', 'a fault:lag a:moved respond:500 said:503 b b:unknown'],
    ],
  },
}

for (const [promise, { rejects, accepts }] of Object.entries(CASES))
  t.test(promise, async t => {
    const broken = (story: string, options = {}) => [
      ...new Set(check(historyOf(story, options)).map(violation => violation.promise)),
    ]
    for (const [name, story, options] of rejects)
      t.strictSame(broken(story, options), [promise], `rejects: ${name}`)
    for (const [name, story, options] of accepts)
      t.strictSame(broken(story, options), [], `accepts: ${name}`)
  })
