/** The variables with which a state machine's process starts. The process adds the machine's secrets: see process/secrets.ts. */
import { isDevAgent } from '../../../lib/os/dev-agent.ts'
import { SAVING_ENVIRONMENT } from '../../../lib/os/heap-growth.ts'
import { NETWORK_VARIABLES } from '../../../lib/os/network-variables.ts'
import { MACHINE_MARK } from '../../../lib/os/process-sockets.ts'
import { tmpOf } from './directories.ts'

/** A process gets only these of the agent's variables. */
const PASSED_ON = [
  ...['PATH', 'HOME', 'LD_LIBRARY_PATH', 'NODE_USE_ENV_PROXY'],
  ...NETWORK_VARIABLES,
  ...Object.keys(SAVING_ENVIRONMENT),
]

/** The `NODE_ENV` of new deployments, and of all machines with a database. */
export function usualNodeEnv(): string {
  return isDevAgent() ? 'development' : 'production'
}

/**
 * The time zone and the locale are the same on all nodes.
 * @param nodeEnv null: that of the agent, see `Deployment.nodeEnv`
 */
export function environmentOf(home: string, nodeEnv: string | null): NodeJS.ProcessEnv {
  const { NODE_ENV } = process.env
  const passed = Object.entries(process.env).filter(
    ([name, value = '']) => PASSED_ON.includes(name) && !hasProxyLogin(name, value),
  )
  return {
    ...Object.fromEntries(passed),
    [MACHINE_MARK]: '1',
    NODE_ENV: nodeEnv ?? NODE_ENV,
    TMPDIR: tmpOf(home),
    TZ: 'UTC',
    LC_ALL: 'en_US.UTF-8',
  }
}

function hasProxyLogin(name: string, value: string): boolean {
  return /_proxy$/i.test(name) && value.includes('@')
}
