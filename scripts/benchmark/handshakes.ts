/** Two rows of `scripts/bench sites` under a name of their own: see `USAGE`. */

import { COMMON_HELP, commonOptions, option, positive, readOptions, whole } from './options.ts'
import { inSession } from './session.ts'
import { showRows } from './sites.ts'

export const USAGE = `Measures full and resumed TLS handshakes, as "scripts/bench sites --only handshake,resumed" does.

usage: scripts/bench handshakes [options]

  --seconds N           measured time per repetition (default 2)
  --repetitions N       how many times that is measured (default 5)
  --base-port N         first of 400 loopback ports (default 19400)
${COMMON_HELP}
`

const OPTIONS = {
  ...commonOptions(19_400),
  seconds: option(positive, 2),
  repetitions: option(whole(), 5),
}

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), (session, { seconds, repetitions }) =>
    showRows(session, { only: ['handshake', 'resumed'], seconds: seconds * repetitions }),
  )
}
