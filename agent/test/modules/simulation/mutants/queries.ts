import type { Change } from './change.ts'

/** Mutants of what keeps a stale query from deciding a write. */
export const QUERY_MUTANTS: readonly Change[] = [
  {
    id: 'R32',
    change: 'a list of commands carries no queries',
    file: 'src/modules/process/sent-commands/sender.ts',
    find: 'due.map(earlierQueryOf)',
    replace: '[]',
  },
  {
    id: 'R33',
    change: 'a query with another result passes the check',
    file: 'src/modules/process/freshness.ts',
    find: 'if (digestOfSeen(again) !== digestOfSeen(query))',
    replace: 'if (false)',
  },
  {
    id: 'R34',
    change:
      "the leader takes a follower's query for current if it has stored all later batches itself",
    file: 'src/modules/process/sent-commands/receiver.ts',
    find: 'sequence === head ? head : UNKNOWN_BATCH',
    replace: 'sequence',
  },
  {
    id: 'R35',
    change: 'the runner stores a command after a batch that its queries have not seen',
    file: 'src/modules/process/runner.ts',
    find: ' && mayFollow?.(after) !== false',
    replace: '',
    // It needs two elections while one command waits in the runner, which no seed has.
    scenario: '../modules/runner.test.ts',
  },
  {
    id: 'R36',
    change: 'a process overlooks the batches of others between its own',
    file: 'src/modules/process/freshness.ts',
    find: 'if (after !== this.#to) this.#from = after',
    replace: 'if (this.#to < 0) this.#from = after',
  },
  {
    id: 'R37',
    change: 'a later barrier confirms a query that has missed a batch',
    file: 'src/modules/process/freshness.ts',
    find: ' && found <= sequence',
    replace: '',
  },
  {
    id: 'R38',
    change: 'a barrier that has failed confirms a query',
    file: 'src/modules/process/calls.ts',
    find: 'if (mayDecideWrite && confirmed === null)',
    replace: 'if (mayDecideWrite && !waits)',
  },
  {
    id: 'R39',
    change: 'a list confirms its queries although no batch was stored',
    file: 'src/modules/process/sent-commands/sender.ts',
    find: 'if (reply.outcomes.some(hasRunInBatch)) queries',
    replace: 'queries',
  },
  {
    id: 'R40',
    change: 'queries beyond the limit are forgotten',
    file: 'src/modules/process/freshness.ts',
    find: '    if (this.#excess !== null && !isCurrent(this.#excess.first)) return null\n',
    replace: '',
    // All queries of a plan read the same rows, so the kept ones always notice the change too.
    scenario: '../modules/freshness.test.ts',
  },
  {
    id: 'R41',
    change: "a follower's query after a command takes no barrier",
    file: 'src/modules/process/calls.ts',
    find: 'const waits = needsBarrier && !agent.view.mayRun && this.#allowedSender() !== null',
    replace: 'const waits = false',
  },
  {
    id: 'R42',
    change: "a leader's queries are not confirmed later, so a handover fails their route",
    file: 'src/modules/process/calls.ts',
    find: 'needsBarrier && !waits ? barriers.later() : null',
    replace: 'null',
  },
  {
    id: 'R43',
    change: 'a leader checks its queries against its own later batches',
    file: 'src/modules/process/freshness.ts',
    find: '      if (this.#own.spans(first, sequence + 1)) return true\n',
    replace: '',
  },
  {
    id: 'R44',
    change: 'the first queries of a response that has begun fail its commands',
    file: 'src/modules/process/freshness.ts',
    find: '    if (this.#hasRespondedFirst()) this.#drop(({ isEarly }) => isEarly)\n',
    replace: '',
  },
  {
    id: 'R45',
    change: 'a route that never writes takes barriers',
    file: 'src/modules/process/calls.ts',
    find: 'const needsBarrier = mayDecideWrite && !isEarly',
    replace: 'const needsBarrier = mayDecideWrite',
  },
  {
    id: 'R46',
    change: "a new leader starts a write's route at once",
    file: 'src/modules/process/server.ts',
    find: 'if (this.barriers.isNewLeader && isWrite(call))',
    replace: 'if (false)',
  },
  {
    id: 'R47',
    change: 'a leader forgets that its own batch has confirmed a query when it leads again',
    file: 'src/modules/process/calls.ts',
    find: '    this.queries.dropConfirmed()\n',
    replace: '',
  },
  {
    id: 'R48',
    change: 'the runner spins while a query waits for a batch that its agent lacks',
    file: 'src/modules/process/runner.ts',
    find: '=> read.sequence <= sequence && this.#hasTurn(read)',
    replace: '=> this.#hasTurn(read)',
  },
]
