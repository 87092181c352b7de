/**
 * Notes the log index of forwarded writes. It is a bundle of its own to stay small: the njs engine runs a bundle's top-level
 * code for every request.
 */

import { recordWrite } from './pending.ts'

/** The value of `expires` in edge-wrote.conf. */
function wrote(r: NginxHTTPRequest): string {
  recordWrite(r)
  return 'off'
}

export default { wrote }
