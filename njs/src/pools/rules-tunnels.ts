/** A configuration that 1.1.0 has rendered imports this script. Its pools no longer use tunnels, so there is nothing to store. */
import { answerAgent } from '../rules/memory.ts'

export default { apply: (r: NginxHTTPRequest): boolean => answerAgent(r, {}) }
