/**
 * Sends the request of `raft-nginx join` (the "application") to a voter, and verifies the response
 * (the "welcome"); `reception.ts` is the voter's side. The exchange uses plain HTTP. The request is
 * signed with the join token, and the response with the key of the cluster's CA, whose hash the
 * token contains.
 */

import { X509Certificate } from 'node:crypto'
import type { z } from 'zod'
import { answerError, Client, jsonRequest, parseBody } from '../../../cli/client.ts'
import { CommandError, failure } from '../../../cli/command-error.ts'
import { parseEndpoint } from '../../../cli/endpoint.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { isTokenForCa, type JoinToken, tokenProof } from '../join-token.ts'
import {
  APPLICATION_PATH,
  type Application,
  isValidSignature,
  provenMessage,
  type Welcome,
  welcome,
} from '../messages.ts'
import { DEFAULT_PORT } from './addresses.ts'

const PORT_ADVICE = `name the HTTP port of an agent, usually ${DEFAULT_PORT}`
const JOIN_AGAIN_ADVICE =
  'The cluster may have added this host. Run this command again; that does not use the token up further'
/**
 * These error codes show that the request has not reached an agent that accepts join tokens. They
 * come from another web server, a gateway or an older agent.
 */
const WRONG_SERVER_CODES = ['', 'NOT_FOUND', 'FORBIDDEN', 'PROVE_PEER', 'OPERATORS_ONLY']

export interface VoterContact {
  /** The `host:port` of a voter. */
  readonly member: string
  readonly token: JoinToken
  readonly timeoutMs: number
}

/**
 * Sends one step of the application. `check` changes nothing, `join` adds this host as a member,
 * and `withdraw` removes it again.
 * @throws CommandError if the cluster refuses, or if the response is not from the cluster that made
 * the token
 */
export async function sendApplication(
  { member, token, timeoutMs }: VoterContact,
  application: Omit<Application, 'token'>,
): Promise<Welcome> {
  const message = JSON.stringify({ ...application, token: token.id.toString('base64url') })
  const request = jsonRequest('POST', APPLICATION_PATH, {
    message,
    // The proof is the message's signature. The token's secret itself is not sent.
    proof: tokenProof(token, message),
  })

  const client = new Client({ endpoints: [parseEndpoint(member)], timeoutMs })
  // The request is `repeatable`: the client may send it again if its response is lost.
  const response = await client.send({ ...request, repeatable: true }).catch(error => {
    if (application.step === 'withdraw' || !(error instanceof CommandError)) throw error
    const [reason] = error.message.split('\n')
    if (application.step === 'join')
      throw new CommandError(error.exitCode, `${reason}\n${JOIN_AGAIN_ADVICE}`, null)
    // The step `check` changes nothing in the cluster, even if the voter has received it.
    const advice = member.endsWith(`:${DEFAULT_PORT}`) ? '' : ` Did you ${PORT_ADVICE}?`
    throw new CommandError(error.exitCode, `${reason}. Nothing was changed.${advice}`, null)
  })

  if (response.status !== 200) {
    const error = answerError(response)
    if (!WRONG_SERVER_CODES.includes(error.code)) throw error
    throw failure(
      `${member} does not accept join tokens (HTTP ${response.status}): ${PORT_ADVICE}, and check that the agent is up to date`,
    )
  }

  const reply = parsedOrNull(() => parseBody(response))
  return verifiedWelcome(welcome, { reply, message }, { member, token })
}

/**
 * Parses a welcome, and checks that the CA which the token names has signed it.
 * @param exchange the message of the application, and the JSON of the response
 * @throws CommandError
 */
export function verifiedWelcome<Parsed extends Pick<Welcome, 'authorities'>>(
  schema: z.ZodType<Parsed>,
  exchange: { readonly reply: unknown; readonly message: string },
  { member, token }: Pick<VoterContact, 'member' | 'token'>,
): Parsed {
  const verified = parsedOrNull(() => {
    const { message, proof } = provenMessage.parse(exchange.reply)
    const parsed = schema.parse(JSON.parse(message))
    // The welcome lists the certificates of the cluster's CAs. `isTokenForCa` finds the one whose
    // hash is in the token.
    const authority = parsed.authorities
      .map(pem => new X509Certificate(pem))
      .find(ca => isTokenForCa(token, ca))
    const statement = ['welcome', exchange.message, message] as const
    const isSigned = authority && isValidSignature(statement, authority.publicKey, proof)
    return isSigned ? { parsed, authority } : null
  })

  if (!verified)
    throw failure(`the response of ${member} is not from the cluster that made this token`)
  if (new Date(verified.authority.validFrom) > new Date()) {
    throw failure(
      `the clock of this host says ${new Date().toISOString()}, which is before the cluster was created: set the clock`,
    )
  }
  return verified.parsed
}
