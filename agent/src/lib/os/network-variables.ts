/** The environment variables that say how to reach S3, a CA and a webhook: through which proxy, and which CAs to trust. */
import { readFileSync } from 'node:fs'
import { parseEnv } from 'node:util'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

const PROXY_VARIABLES = ['HTTP_PROXY', 'HTTPS_PROXY', 'ALL_PROXY', 'NO_PROXY']

export const NETWORK_VARIABLES: readonly string[] = [
  'NODE_EXTRA_CA_CERTS',
  'SSL_CERT_FILE',
  'SSL_CERT_DIR',
  ...PROXY_VARIABLES,
  ...PROXY_VARIABLES.map(name => name.toLowerCase()),
]

/**
 * Lets a command reach S3 as the service of its host does; `sudo` drops the operator's own variables. A variable that the
 * command has takes precedence.
 * @param file the service's `EnvironmentFile`; it may be missing or unreadable
 */
export function adoptNetworkVariables(file: string, env: NodeJS.ProcessEnv): void {
  const ofService = parsedOrNull(() => parseEnv(readFileSync(file, 'utf8'))) ?? {}
  const own = new Set(Object.keys(env).map(name => name.toUpperCase()))
  for (const [name, value] of Object.entries(ofService)) {
    if (NETWORK_VARIABLES.includes(name) && !own.has(name.toUpperCase())) env[name] = value
  }
}
