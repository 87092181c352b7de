/** Changes of the cluster. Each may be repeated after any response. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { Fleet, FleetMember } from '../../src/sites/status/fleet-types.ts'
import { spareOf } from '../../src/types/tolerance.ts'
import { send } from '../lib/api.ts'
import { commandLine, plural } from '../lib/format.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Command, Field, Notice } from '../parts/basics.tsx'

export function askToTransfer(id: string): void {
  const run = async (): Promise<Done> => {
    await send('POST', '/v1/cluster/leader', { json: { id }, repeatable: true })
    return { message: `${id} is the leader now` }
  }
  ask(
    <Confirm
      title={`Hand the leadership over to ${id}?`}
      verb="Hand over"
      command={commandLine('leader set', id)}
      run={run}
    >
      <p>
        The leader brings {id} up to date and lets it be elected. Writes wait for a moment, and none
        is lost. Reads go on.
      </p>
    </Confirm>,
  )
}

/** How many more voters may fail before writes stop; negative without a majority. */
function spareVoters(members: readonly FleetMember[]): number {
  const voters = members.filter(({ membership }) => membership === 'voter')
  return spareOf(voters.length, voters.filter(({ status }) => status !== null).length)
}

export function askToRemove(
  { members, node, leader }: Fleet,
  { id, membership }: FleetMember,
): void {
  const spare = spareVoters(members.filter(member => member.id !== id))
  const run = async (): Promise<Done> => {
    await send('DELETE', `/v1/cluster/members/${id}`, { repeatable: true })
    return { message: `Removed ${id}` }
  }
  ask(
    <Confirm
      title={`Remove ${id} from the cluster?`}
      takes="message"
      verb="Remove"
      isDangerous
      command={commandLine('members remove', id)}
      run={run}
    >
      <p>
        It gets no more changes and does not vote. Its agent keeps running and its data stay: stop
        it yourself, and take its gateway out of your load balancer.
        {id === leader?.id && ' Another member takes over the leadership.'}
        {id === node && " It serves this page, so open another member's page afterwards."}
        {spare > 0 && ` The cluster then survives the loss of ${plural(spare, 'voter')}.`}
      </p>
      {membership === 'voter' && spare === 0 && (
        <Notice tone="warn" title="Afterwards writes stop if one more voter fails." />
      )}
      {spare < 0 && (
        <Notice
          tone="bad"
          title="The other voters that answer are not a majority. Start the missing agents first."
        />
      )}
    </Confirm>,
  )
}

export function AddMember(): JSX.Element {
  const [typedId, setId] = useState('')
  const [typedAddress, setAddress] = useState('')
  const [isReplica, setReplica] = useState(false)
  const id = typedId.trim()
  const addr = typedAddress.trim()
  const run = async (): Promise<Done> => {
    if (!/^[\w.-]{1,64}$/.test(id))
      throw new Error('a name has up to 64 letters, digits, dots, dashes and underscores')
    if (!/^[^\s/]+:\d+$/.test(addr))
      throw new Error('the address must be a host and a port, such as 10.0.0.4:8186')
    await send('POST', '/v1/cluster/members', {
      json: { id, addr, voter: !isReplica },
      repeatable: true,
    })
    return { message: `Added ${id}` }
  }
  const command = commandLine(
    isReplica ? 'members add --replica' : 'members add',
    id || 'NAME',
    addr || 'HOST:PORT',
  )
  return (
    <Confirm title="Add a member" takes="message" verb="Add" command={command} run={run}>
      <p>A new host joins by itself. Run this on a voter, and what it prints on the new host:</p>
      <Command line="sudo raft-nginx join-token" />
      <p>
        Or add an agent that you have set up by hand. It receives all data, and votes once it has
        caught up.
      </p>
      <div class="pair">
        <Field label="Name (node_id)" value={typedId} onInput={setId} placeholder="node3" />
        <Field
          label="Address (raft_bind)"
          value={typedAddress}
          onInput={setAddress}
          placeholder="10.0.0.4:8186"
        />
      </div>
      <label class="row">
        <input type="checkbox" checked={isReplica} onChange={() => setReplica(!isReplica)} />
        Replica: serves reads, but never votes
      </label>
    </Confirm>
  )
}
