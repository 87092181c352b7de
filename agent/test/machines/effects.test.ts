/** A repeated command does not reach the network. Each timer and call is noticed, also by a function that a state machine has kept. */
import t from 'tap'
import { effectsInSource } from '../../src/machines/process/memory/warnings.ts'
import { evaluate } from './evaluate.ts'

const EFFECTS = {
  'crypto.randomUUID()': [],
  'pause(1)': ['timer'],
  'new Promise(setImmediate)': ['timer'],
  'fetch(url)': ['network'],
  'fetch(new Request(url, { method: "POST", body: "a" }))': ['network'],
  'Promise.resolve().then(() => fetch(url))': ['network'],
  'new Promise(done => setTimeout(() => done(fetch(url))))': ['timer', 'network'],
  'once(get(url, response => response.resume()), "close")': ['network'],
  'once(connect(port, "127.0.0.1").end("GET / HTTP/1.0\\r\\n\\r\\n").resume(), "close")': [
    'network',
  ],
}

t.test('in a first run, in a repetition, in a transaction, and outside a command', async t => {
  const seen = evaluate(`import { once } from 'node:events'
import { createServer, get } from 'node:http'
import { connect } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { effects, guardedRun, watchEffects } from '../../../sdk/machine/effects.ts'
watchEffects()
const { fetch, setTimeout } = globalThis
let calls = 0
const server = createServer((_, response) => response.end(void calls++)).listen(0, '127.0.0.1')
await once(server, 'listening')
const { port } = server.address()
const url = 'http://127.0.0.1:' + port
async function observe(act) {
  calls = 0
  effects.clear()
  await Promise.allSettled([act()])
  return { calls, effects: [...effects] }
}
const seen = []
for (const act of [${Object.keys(EFFECTS).map(code => `() => ${code}`)}])
  seen.push([await observe(() => guardedRun('first', act)), await observe(() => guardedRun('repeated', act)), await observe(() => guardedRun('transaction', act)), (await observe(act)).calls])
console.log(JSON.stringify(seen))
process.exit()`)
  for (const [at, [code, effects]] of Object.entries(EFFECTS).entries()) {
    const calls = effects.includes('network') ? 1 : 0
    t.strictSame(
      seen[at],
      [{ calls, effects }, { calls: 0, effects }, { calls, effects }, calls],
      code,
    )
  }
})

t.test(
  'a timer of a state machine in memory is a problem only if it changes the state',
  async t => {
    const PROBLEMS = {
      'new Promise(done => setImmediate(done))': [],
      'new Promise(done => setTimeout(() => done(state)))': [],
      'pause(1).then(() => state)': [],
      'pause(1).then(() => [state++, replica.commands++])': [],
      'new Promise(done => setImmediate(() => done(state++)))': ['timer'],
      'pause(1).then(() => state++)': ['timer'],
    }
    const seen = evaluate(`import { setTimeout as pause } from 'node:timers/promises'
import { guardedRun, setEffectListener, watchEffects } from '../../../sdk/machine/effects.ts'
import { EffectWatch } from './effect-watch.ts'
watchEffects()
let state = 0
const replica = { isSmall: true, commands: 0, snapshot: () => ({ hash: state }) }
const seen = []
for (const act of [${Object.keys(PROBLEMS).map(code => `() => ${code}`)}]) {
  const watch = new EffectWatch({ replica })
  setEffectListener(watch)
  await guardedRun('first', act)
  seen.push([...watch.problems])
}
console.log(JSON.stringify(seen))`)
    t.strictSame(seen, Object.values(PROBLEMS))
  },
)

t.test('the effects in the source of a command', async t => {
  for (const [source, ...effects] of [
    ['() => fetch /* now */ (url)', 'network'],
    ['send() { globalThis.fetch?.(this.#url) }', 'network'],
    ['function () { setInterval2(tick) }', 'timer'],
    ['() => " fetch(url)" // setTimeout(tick)\n + / fetch(a)/'],
    ['fetch(state) { return state.fetch() }'],
    ['() => ({ fetch() {} })'],
    ['({ fetch }) => fetch()'],
    ['() => { function setTimeout() {} setTimeout() }'],
    ['function () { [native code] }'],
  ])
    t.strictSame(effectsInSource(source), effects, source)
})
