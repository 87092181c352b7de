/** What the relay does with the requests under way to an agent that no longer reports, while another one leads. */
import { once } from 'node:events'
import t from 'tap'
import { AgentFinder } from '../../src/server/relay/agent-finder.ts'

t.test(
  "the store's requests are given up first, and a visitor's when the agent is lost",
  async t => {
    let leader = 'a'
    let isLost = false
    const linkTo = ({ id }) => ({
      async send({ target }, signal) {
        const isProbe = target.startsWith('/readyz')
        const headers = { 'x-raft-node': id, 'x-raft-leader': leader, 'x-raft-index': '1' }
        if (isProbe && (id === 'b' || leader === 'a'))
          return { resume: () => ({ statusCode: 200, headers }) }
        await once(signal, 'abort')
        isLost ||= isProbe
        return 'lost'
      },
      close() {},
    })
    const finder = new AgentFinder({ members: async () => [{ id: 'a' }, { id: 'b' }], linkTo })
    t.teardown(() => finder.close())
    const agent = await finder.find('write', 60_000)
    const endOf = async (isPatient: boolean) => {
      const delivery = await agent.send({ target: '/', isPatient }, new AbortController().signal)
      return { delivery, isLost }
    }
    const ofStore = endOf(false)
    const ofVisitor = endOf(true)
    leader = 'b'
    t.strictSame(await ofStore, { delivery: 'lost', isLost: false })
    t.strictSame(await ofVisitor, { delivery: 'lost', isLost: true })
  },
)
