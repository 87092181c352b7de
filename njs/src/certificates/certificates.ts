/** `raft_site.more.rare.tls`, and a script of its own for configurations that 1.1.0 has rendered. */

import { chain, challenge, route } from './rows.ts'

export default { chain, challenge, route }
