/** The agent's part of the compiler. `process/compiler.ts` has the overview. */
import { refuse } from '../../http/reply.ts'
import { messageOf } from '../../lib/error-message.ts'
import type { PartSource } from '../../platform/generation-part.ts'
import { type Feature, untilStopping } from '../feature.ts'
import type { RuleBook } from '../rules/feature.ts'
import { compilerSocketPath } from './protocol.ts'
import { CompilerService } from './service.ts'
import { serveCompiler } from './socket.ts'

export type { CompilerService }

interface Needs {
  readonly rules: RuleBook | null
  readonly certificates: PartSource | null
}

export const COMPILER: Feature<CompilerService, Needs> = {
  routes: [],
  async start(agent, { rules, certificates: part }) {
    if (rules === null) return null
    const { config, node, clock, logger } = agent
    const { socket } = config.server
    const { reload } = config.rules
    let fault =
      socket === null ? 'the compiler needs the setting server.socket in agent.json' : null
    const service = new CompilerService({ rules, part, node, reload, noSocket: () => fault, clock })
    if (socket === null) return service
    const wake = () => service.wake()
    try {
      untilStopping(agent, await serveCompiler(compilerSocketPath(socket), service))
      untilStopping(agent, rules.onChange(wake), part?.onChange(wake) ?? (() => {}))
    } catch (error) {
      // The store and the live way work without it.
      fault = `the agent cannot listen for its compiler: ${messageOf(error)}`
      logger.warn({}, fault)
    }
    return service
  },
  off: refuse(501, 'NO_KEYS', 'this agent stores no rules'),
}
