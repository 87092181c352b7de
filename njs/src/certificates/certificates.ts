/** For configurations that 1.1.0 has rendered. Later ones use `raft_site`. */

import { chain, challenge } from './rows.ts'

export default { chain, challenge }
