/** The counter of `agent/examples/2-counter`, in the short form. */

import { defineMachine } from 'raft-nginx/machine'

export default defineMachine({
  name: 'counter',
  state: () => ({ count: 0 }),
  commands: { increment: state => ++state.count },
})
