import { Readable } from 'node:stream'
import Driver from 'better-sqlite3'
import t from 'tap'
import { chooseTimers } from '../../src/machines/cli/imported-timers.ts'

t.test('a terminal is asked about the timers of a file, and there is no default', async t => {
  const directory = t.testdir()
  for (const [at, [response, options, outcome, left]] of [
    ['run\n', {}, true, 1],
    [' Drop \n', {}, false, 0],
    ['drop\n', { yes: true }, false, 0],
    ['y\n', {}, 'nothing was changed', 1],
    ['\n', {}, 'nothing was changed', 1],
    ['', {}, 'nothing was changed', 1],
  ].entries()) {
    const db = new Driver(`${directory}/${at}.db`)
    db.exec("CREATE TABLE _raft_timers AS SELECT 'hook' AS name, 1 AS due")
    const asked: string[] = []
    const context = {
      stdin: Object.assign(Readable.from([Buffer.from(response)]), { isTTY: true }),
      stderr: { isTTY: true, write: text => asked.push(text) },
    }
    t.equal(await chooseTimers(context, db.name, options).catch(error => error.message), outcome)
    t.match(asked.join(), /has 1 timer \(hook: 1\).*\[run\/drop\]/s)
    t.equal(db.prepare('SELECT count(*) FROM _raft_timers').pluck().get(), left, response)
    db.close()
  }
})
