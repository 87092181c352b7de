/**
 * Notes the log index of forwarded writes. It is a bundle of its own to stay small: the njs engine runs a bundle's top-level
 * code for every request.
 */

import { recordWrite } from './pending.ts'

/** The value of `expires` in edge-wrote.conf. */
function note(r: NginxHTTPRequest): string {
  recordWrite(r)
  return 'off'
}

// `wrote` is the header filter of configurations that 1.1.0 has rendered.
export default { note, wrote: recordWrite }
