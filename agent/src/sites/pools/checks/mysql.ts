/**
 * Ends the connection of a `tcp` check in a way that MySQL and MariaDB do not hold against the
 * gateway. They count each connection that closes during the handshake, and block its host after
 * `max_connect_errors` of them. A refused login does not count. So the check answers their greeting
 * with a login that has no password, and then leaves.
 *
 * The packets are those of the "Connection Phase" in MySQL's client/server protocol.
 */
import type { Socket } from 'node:net'
import type { SiteCheck } from '../schema.ts'
import type { Endpoint } from './exchange.ts'

const MYSQL_PORT = 3306
const USER = 'raft-nginx-check'
/** A packet begins with three bytes of length, and its number in the exchange. */
const HEADER_BYTES = 4
/** The first byte of a server's packet. */
const KINDS = { ok: 0x00, greeting: 0x0a, otherMethod: 0xfe } as const
const COM_QUIT = Buffer.of(0x01)
/** CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH. */
const CAPABILITIES = 0x1 | 0x200 | 0x8000 | 0x8_0000
const UTF8 = 33

/**
 * Most servers wait for the client to speak, and a check that waits for their greeting keeps one of
 * their connections busy. So a server that has not greeted is closed at once for this long.
 */
const SILENT_MS = 60_000
/** The servers that have recently sent no greeting. */
const silent = new Set<string>()

/** Returns the function that ends a check's connection, or undefined if it can simply be closed. */
export function mysqlFarewell(
  endpoint: Endpoint,
  { mayBeMysql = false }: SiteCheck,
): ((socket: Socket) => void) | undefined {
  // MySQL does not count the errors of a unix socket.
  if (!('port' in endpoint)) return undefined
  const key = `${endpoint.host} ${endpoint.port}`
  if (endpoint.port !== MYSQL_PORT && (!mayBeMysql || silent.has(key))) return undefined
  return socket => {
    let hasGreeted = false
    socket.unref()
    socket.on('data', (received: Buffer) => {
      hasGreeted ||= isGreeting(received)
      const reply = hasGreeted ? replyTo(received) : null
      if (reply === null) socket.destroy()
      else socket.write(reply)
    })
    socket.on('close', () => {
      if (hasGreeted || silent.has(key)) return
      silent.add(key)
      setTimeout(() => silent.delete(key), SILENT_MS).unref()
    })
  }
}

/** The server writes each of these small packets at once, so a chunk is a packet. */
function isGreeting(received: Buffer): boolean {
  return (
    received[HEADER_BYTES] === KINDS.greeting &&
    received.readUInt32LE(0) === received.length - HEADER_BYTES
  )
}

/** Null if the exchange is over. */
function replyTo(received: Buffer): Buffer | null {
  if (isGreeting(received)) return packet(1, login())
  const [number, kind] = received.subarray(HEADER_BYTES - 1)
  if (number === 2 && kind === KINDS.otherMethod) return packet(3, Buffer.alloc(0))
  // An anonymous account has accepted the login.
  return kind === KINDS.ok ? packet(0, COM_QUIT) : null
}

function login(): Buffer {
  const fixed = Buffer.alloc(32)
  fixed.writeUInt32LE(CAPABILITIES, 0)
  fixed.writeUInt32LE(0xff_ffff, 4)
  fixed.writeUInt8(UTF8, 8)
  // The user, the length of an empty password, and the method of authentication.
  return Buffer.concat([fixed, Buffer.from(`${USER}\0\0mysql_native_password\0`)])
}

function packet(number: number, payload: Buffer): Buffer {
  const header = Buffer.alloc(HEADER_BYTES)
  header.writeUIntLE(payload.length, 0, 3)
  header.writeUInt8(number, 3)
  return Buffer.concat([header, payload])
}
