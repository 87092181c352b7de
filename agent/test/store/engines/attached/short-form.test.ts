import t from 'tap'
import { definitionIn } from '../../../../src/sdk/machine/database/define.ts'
import { defineMachine } from '../../../../src/sdk/machine/define.ts'
import { instanceFrom } from '../../../../src/store/engines/attached/load.ts'
import {
  ignoredOverrides,
  plainRoutesIn,
  refusedOverrides,
} from '../../../../src/store/engines/attached/short-form.ts'

const defined = () => defineMachine({ name: 'a', state: () => ({}), commands: {} })
const WAYS = {
  spread: (own: object) => ({ ...defined(), ...own }),
  assignment: (own: object) => Object.assign(defined(), own),
  prototype: (own: object) => Object.assign(Object.create(defined()), own),
  proxy: (own: object) =>
    new Proxy(defined(), { get: (all, name) => Reflect.get(name in own ? own : all, name) }),
}
const EXPORTS = {
  default: (machine: object) => ({ default: machine }),
  createMachine: (machine: object) => ({ createMachine: () => machine }),
}

for (const [way, override] of Object.entries(WAYS))
  for (const [name, exportsOf] of Object.entries(EXPORTS))
    t.test(`what is replaced by ${way} in ${name} runs, or is reported`, async t => {
      const load = (own: object) =>
        instanceFrom('a.ts', exportsOf(override(own)), { directory: null })
      t.type(plainRoutesIn(load({})), 'function')
      const guarded = load({ routes: () => 'guarded' })
      t.strictSame(
        [guarded.routes?.(null as never), plainRoutesIn(guarded), ignoredOverrides(guarded)],
        ['guarded', null, null],
      )
      const closed = load({ routes: undefined })
      t.strictSame([closed.routes, plainRoutesIn(closed)], [undefined, null])
      t.match(ignoredOverrides(load({ commands: {} })), /replaces commands in/)
      const apply = () => {}
      if (name === 'default')
        t.match(ignoredOverrides(load({ name: 'b', apply })), /replaces name, apply in/)
      else t.equal(load({ apply }).apply, apply)
    })

t.test('a module may also export the parts of its definition', async t => {
  const parts = { name: 'a', commands: { add() {} }, queries: {}, schemas: {}, public: ['add'] }
  const definition = { ...parts, state: () => ({}) }
  for (const [added, isWarned, isRefused] of [
    [{ commands: definition.commands }, false, false],
    [definition, false, false],
    [{ commands: ['add'] }, true, false],
    [{ state: {}, actions: {} }, true, false],
    [{ public: [] }, true, true],
    [{ authenticate() {} }, true, true],
    [{ apply() {} }, true, true],
  ]) {
    const exports = { default: Object.assign(defineMachine(definition), added) }
    const machine = instanceFrom('a.ts', exports, { directory: null })
    const found = [ignoredOverrides(machine), refusedOverrides(machine)].map(Boolean)
    t.strictSame(found, [isWarned, isRefused], Object.keys(added).join())
  }
  const database = defineMachine({ ...parts, migrations: [] })
  t.equal(definitionIn({ default: { ...database, ...parts } }).commands, parts.commands)
  t.throws(() => definitionIn({ default: { ...database, public: [] } }), /public would be ignored/)
})
