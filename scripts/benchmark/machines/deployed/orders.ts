/** A state of many small objects, all of about the same size. */

import { defineMachine } from 'raft-nginx/machine'

interface Order {
  readonly customer: string
  readonly cents: number
  readonly isPaid: boolean
}

export default defineMachine({
  name: 'orders',
  state: () => ({ orders: new Map<string, Order>(), touches: 0 }),
  commands: {
    grow({ orders }, { to }: { to: number }) {
      while (orders.size < to) {
        const number = 1_000_000 + orders.size
        const order = { customer: `c${number}`, cents: 1_000 + (number % 9_000), isPaid: false }
        orders.set(`o${number}`, order)
      }
    },
    /** Its arguments only take room in the log. */
    touch: state => ++state.touches,
    fail(state) {
      state.touches++
      throw new Error('this command always fails')
    },
  },
  queries: { count: ({ orders }) => orders.size },
})
