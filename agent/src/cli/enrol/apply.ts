/** The new host's side of `Registrar.enrol`. */
import { X509Certificate } from 'node:crypto'
import { type JoinToken, namesAuthority, tokenProof } from '../../ops/enrolment/join-token.ts'
import {
  type Application,
  ENROLMENT_PATH,
  isSignature,
  parsedOrNull,
  provenMessage,
  type Welcome,
  welcome,
} from '../../ops/enrolment/messages.ts'
import { answerError, Client, jsonRequest, parseBody } from '../client.ts'
import { failure } from '../command-error.ts'
import { type Answer, parseEndpoint } from '../endpoint.ts'

export interface Contact {
  /** `host:port` of a voter */
  readonly member: string
  readonly token: JoinToken
  readonly timeoutMs: number
}

/** @throws CommandError if the cluster refuses, or if the answer is not from the cluster that made the token */
export async function apply(
  { member, token, timeoutMs }: Contact,
  application: Omit<Application, 'token'>,
): Promise<Welcome> {
  const message = JSON.stringify({ ...application, token: token.id.toString('base64url') })
  const request = jsonRequest('POST', ENROLMENT_PATH, {
    message,
    proof: tokenProof(token, message),
  })
  const client = new Client({ endpoints: [parseEndpoint(member)], timeoutMs })
  const answer = await client.send({ ...request, repeatable: true })
  if (answer.status !== 200) {
    const error = answerError(answer)
    if (!['', 'NOT_FOUND', 'PROVE_PEER', 'OPERATORS_ONLY'].includes(error.code)) throw error
    throw failure(
      `${member} takes no join tokens (HTTP ${answer.status}): name an agent's own port, usually 8185, and check that the agent is up to date`,
    )
  }
  const verified = parsedOrNull(() => verify(answer, token, message))
  if (verified === null)
    throw failure(`the answer of ${member} is not from the cluster that made this token`)
  if (verified.validFrom > new Date()) {
    throw failure(
      `the clock of this host says ${new Date().toISOString()}, which is before the cluster was created: set the clock`,
    )
  }
  return verified
}

function verify(
  answer: Answer,
  token: JoinToken,
  application: string,
): (Welcome & { readonly validFrom: Date }) | null {
  const { message, proof } = provenMessage.parse(parseBody(answer))
  const found = welcome.parse(JSON.parse(message))
  const authority = found.authorities
    .map(pem => new X509Certificate(pem))
    .find(ca => namesAuthority(token, ca))
  if (!authority || !isSignature(['welcome', application, message], authority.publicKey, proof))
    return null
  return { ...found, validFrom: new Date(authority.validFrom) }
}
