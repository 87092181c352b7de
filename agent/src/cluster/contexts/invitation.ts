/**
 * Implements `context invite`, which runs on a member. It prints the `context add` command with which an operator
 * reaches this cluster from another host: the voters' addresses and the fingerprint of the cluster's CA. The output is
 * not secret. But the operator must get it from a real member, because the other host will trust whichever CA the
 * command names.
 */

import { existsSync } from 'node:fs'
import { failure } from '../../cli/command-error.ts'
import { type Context, printResult } from '../../cli/context.ts'
import { LOCAL } from '../../cli/context-file.ts'
import { certificateProblem, requireConfig } from '../../cli/local-agent.ts'
import { fetchStatusAsNode } from '../../cli/member-statuses.ts'
import { parseClusterCa } from '../../cli/tls.ts'
import { shellWord } from '../../lib/pure/shell-word.ts'

export async function printInvitation(
  context: Context,
  { config: file }: { readonly config: string },
): Promise<void> {
  if (!existsSync(file)) throw failure(`there is no ${file}: run this on a member of the cluster`)
  const config = requireConfig(file)
  // `peers` holds the files with which agents authenticate each other, and `caKey` is the path of
  // the CA's private key.
  if (config.peers?.kind !== 'certificates' || config.caKey === undefined) {
    throw failure(
      `${file} has no peer_tls.ca_key, which an invitation needs. If this cluster was not set up with "init" and "join", see topics/tokens-and-remote-access.md in the manual`,
    )
  }

  // The status is requested with this node's own key, so this user must be able to read that key.
  const problem = certificateProblem(config)
  if (problem !== null) throw failure(`${problem}; run this with sudo`)
  const status = await fetchStatusAsNode(config)
  if (status === null) throw failure('the agent of this host does not answer; is it running?')

  const endpoints = status.members
    .filter(({ role, address }) => role === 'voter' && address !== '')
    .map(({ address }) => `https://${address}`)
    .join()
  // Compute the fingerprints of the certificates in the CA's file.
  const clusterCa = parseClusterCa(config.peers.ca, 'peer_tls.ca').join()

  // A context is a saved name for a cluster's endpoints, CA and token. Derive a valid name for the
  // context from the cluster's name. `local` is reserved for the agent on the same host.
  const safeName = config.clusterName.replace(/[^\w.-]/g, '-').replace(/^[_.-]+/, '')
  const name = safeName === '' || safeName === LOCAL ? 'cluster' : safeName.slice(0, 64)

  const command = `raft-nginx context add ${name} --endpoint ${shellWord(endpoints)} --cluster-ca ${clusterCa}`
  const text = `Run this on your computer. It asks for a token; "sudo raft-nginx acl add --role admin" makes one.

  ${command}

A pipeline needs these variables, and RAFT_NGINX_TOKEN:

  RAFT_NGINX_ENDPOINT=${shellWord(endpoints)}
  RAFT_NGINX_CLUSTER_CA=${clusterCa}`
  printResult(context, { endpoints: endpoints.split(','), clusterCa, command }, text)
}
