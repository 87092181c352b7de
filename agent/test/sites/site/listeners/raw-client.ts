/** Sends the bytes of one request, and describes all that a client can see of the result. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { codeOf } from '../../../../src/lib/os/files.ts'

export interface Exchange {
  /** in the order in which the client tries them */
  readonly addresses: readonly string[]
  readonly port: number
  /** empty: the client only shakes hands */
  readonly request: string | Buffer
  /** Without a name, the client sends no SNI. */
  readonly tls?: { readonly name?: string; readonly offersHttp2?: true } | undefined
  readonly hasProxyProtocol?: true | undefined
}

export const REFUSED = 'connection refused'

export async function exchange(given: Exchange): Promise<string> {
  const { tls, request } = given
  const socket = await firstConnection(given)
  if (socket === null) return REFUSED
  try {
    if (given.hasProxyProtocol)
      await new Promise(done => socket.write('PROXY TCP4 192.0.2.1 192.0.2.2 1000 80\r\n', done))
    if (tls === undefined) return await responseTo(socket, request)
    const secure = connectTls({
      socket,
      servername: tls.name,
      rejectUnauthorized: false,
      ALPNProtocols: tls.offersHttp2 ? ['h2', 'http/1.1'] : ['http/1.1'],
    })
    await once(secure, 'secureConnect')
    const handshake = `${secure.getProtocol()} ${secure.alpnProtocol} ${secure.getPeerCertificate().subjectaltname}`
    return `${handshake} ${request && (await responseTo(secure, request))}`
  } catch (error) {
    return `failed: ${codeOf(error)}`
  } finally {
    socket.destroy()
  }
}

async function firstConnection({ addresses, port }: Exchange): Promise<Socket | null> {
  for (const host of addresses) {
    const socket = connect({ host, port })
    try {
      await once(socket, 'connect')
      return socket
    } catch (error) {
      if (codeOf(error) !== 'ECONNREFUSED') throw error
    }
  }
  return null
}

/** nginx may reset the connection after its response. */
function responseTo(socket: Socket, request: string | Buffer): Promise<string> {
  let response = ''
  socket.on('data', chunk => (response += chunk)).on('error', () => {})
  socket.write(request)
  return new Promise(resolve =>
    socket.on('close', () => resolve(response.replace(/^Date: .*\r\n/m, ''))),
  )
}
