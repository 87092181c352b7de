import t from 'tap'
import { invitationText } from '../../../src/cluster/join/cli/invitation.ts'

t.test('the printed command has --allow-machines only if this voter allows them', async t => {
  const join = 'sudo raft-nginx join 10.0.0.1 --token rn2.a'
  for (const role of ['voter', 'replica', 'edge']) {
    const invitation = { join, role, uses: 1, id: 'a', expires: 'noon' }
    t.notMatch(invitationText(invitation, {}), 'machines')
    const text = invitationText(invitation, { allowMachines: true })
    t.equal(text.split('\n').at(-1), `  ${join} --allow-machines`)
    t.match(text, 'whoever may deploy can then run code on it')
  }
})
