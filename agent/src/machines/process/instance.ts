/**
 * Evaluates the user's bundle. Each instance has its own evaluation, so that nothing of a failed command stays in a variable
 * of the bundle, whatever its `restore` forgets.
 */

import { createRequire, isBuiltin } from 'node:module'
import vm from 'node:vm'
import { messageOf } from '../../lib/pure/error-message.ts'
import { authenticatorOf } from '../../sdk/machine/authenticator.ts'
import type { MachineHost, MemoryMachine } from '../../sdk/machine/contract/api.ts'
import { withCallersIn } from '../../sdk/machine/contract/plain-routes.ts'
import { instanceFrom } from '../../store/engines/attached/load.ts'
import { plainRoutesIn } from '../../store/engines/attached/short-form.ts'
import type { MachineRoutes } from './machine-state.ts'
import { BUNDLE_NAME } from './stacks.ts'
import { awaitInTime } from './time-limit.ts'

export interface Instance extends MachineRoutes {
  readonly machine: MemoryMachine
  readonly samples: readonly Uint8Array[]
  /** Stops the intervals that the instance has started while it loaded: they would keep its state in memory. */
  dispose(): void
}

/** Returns a new instance with the initial state. @throws what the user's code throws */
export type Instantiate = () => Promise<Instance>

/** The limit for a top-level `await`. The process goes on reporting meanwhile, so the agent's limit on silence would not end it. */
const AWAIT_MS = 20_000

const requireOwn = createRequire(import.meta.url)

function requireBuiltIn(name: string): Record<string, unknown> {
  if (isBuiltin(name)) return requireOwn(name)
  throw new Error(
    `${name} is not in the bundle: import it by a fixed name. A native addon needs a cluster made with --machine`,
  )
}

/** The intervals of the instance that is loading. */
let intervals: NodeJS.Timeout[] | null = null

/** Evaluates the bundle anew, and returns what `use` makes of its exports. */
type Evaluate = <Parts>(
  use: (exports: object) => Parts | Promise<Parts>,
) => Promise<Parts & Pick<Instance, 'dispose'>>

/** Call it once. */
export function evaluatorOf(code: string): Evaluate {
  const startInterval = setInterval
  Object.assign(globalThis, {
    require: requireBuiltIn,
    setInterval: (...args: Parameters<typeof setInterval>) => {
      const interval = startInterval(...args)
      intervals?.push(interval)
      return interval
    },
  })
  return async use => {
    const own: NodeJS.Timeout[] = []
    intervals = own
    try {
      const parts = await use(await evaluate(code))
      return { ...parts, dispose: () => own.forEach(clearInterval) }
    } finally {
      intervals = null
    }
  }
}

/** `import` could not do this: it never frees a module. */
async function evaluate(code: string): Promise<object> {
  const module = new vm.SourceTextModule(code, {
    identifier: BUNDLE_NAME,
    initializeImportMeta: meta => Object.assign(meta, { url: `file:///${BUNDLE_NAME}` }),
    importModuleDynamically: builtInModule,
  })
  await module.link(builtInModule)
  const late = () => new Error(`a top-level await has not ended within ${AWAIT_MS / 1000} s`)
  await awaitInTime(module.evaluate().catch(explainMissingFile), AWAIT_MS, late)
  return module.namespace
}

/** Packages with WebAssembly often read it from a file beside their code. */
function explainMissingFile(cause: unknown): never {
  if (!/ENOENT|__(?:dir|file)name is not defined/.test(messageOf(cause))) throw cause
  throw new Error(
    "files beside the code, such as WebAssembly, are not deployed. Write import bytes from './FILE.wasm', or use a build of the package that embeds the file",
    { cause },
  )
}

async function builtInModule(name: string): Promise<vm.Module> {
  const exports = requireBuiltIn(name)
  const names = Object.keys(exports).filter(key => key !== 'default')
  const module = new vm.SyntheticModule([...names, 'default'], () => {
    for (const key of names) module.setExport(key, exports[key])
    module.setExport('default', exports)
  })
  await module.link(builtInModule)
  await module.evaluate()
  return module
}

/** Takes the parts of a state machine in memory from its exports, and checks them. */
export function partsOf(exports: object, host: MachineHost): Omit<Instance, 'dispose'> {
  const machine = instanceFrom('this file', exports, { directory: null })
  if ('storage' in machine)
    throw new Error('a state machine with files of its own needs a cluster made with --machine')
  const samples: unknown = Reflect.get(exports, 'samples') ?? Reflect.get(machine, 'samples') ?? []
  if (!Array.isArray(samples) || !samples.every(sample => sample instanceof Uint8Array))
    throw new TypeError('samples must be a list of commands, each a Uint8Array')
  const plainRoutes = plainRoutesIn(machine)
  const app = plainRoutes === null && machine.routes ? machine.routes(host) : null
  if (app !== null && typeof app?.fetch !== 'function')
    throw new TypeError('routes must return a Hono app, or another object with the method fetch')
  const { public: names = [], authenticate } = withCallersIn(machine) ?? {}
  return {
    machine,
    samples,
    plainRoutes,
    app,
    // Routes that the author has replaced would not check the list.
    public: plainRoutes === null ? [] : names,
    authenticate: authenticatorOf(authenticate, {}),
  }
}
