/** The certificates of the cluster's CA for sites. Loaded on demand: the library is large. */
import 'reflect-metadata'
import {
  createPrivateKey,
  createPublicKey,
  type KeyObject,
  randomBytes,
  webcrypto,
} from 'node:crypto'
import { isIP } from 'node:net'
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  cryptoProvider,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type Extension,
  KeyUsageFlags,
  KeyUsagesExtension,
  PublicKey,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509CertificateGenerator,
} from '@peculiar/x509'

const KEY = { name: 'ECDSA', namedCurve: 'P-256' } as const
const SIGNATURE = { ...KEY, hash: 'SHA-256' } as const
/** For clients with a slow clock. */
const CLOCK_SLACK_MS = 3_600_000

cryptoProvider.set(webcrypto)

/** Both return PEM. `key` is the private key of the subject. */
export interface Signer {
  server(names: readonly string[], key: KeyObject, notAfter: number): Promise<string>
  /** For its own name and key, a root. */
  ca(name: string, key: KeyObject, notAfter: number): Promise<string>
}

/** @param issuer common name of the CA @param pem its private key */
export async function signerOf(issuer: string, pem: string): Promise<Signer> {
  const own = createPrivateKey(pem)
  const der = own.export({ type: 'pkcs8', format: 'der' })
  const signingKey = await webcrypto.subtle.importKey('pkcs8', der, KEY, false, ['sign'])
  const authority = await AuthorityKeyIdentifierExtension.create(publicKeyOf(own))
  const forServers = [
    new BasicConstraintsExtension(false, undefined, true),
    new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
    new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth]),
  ]
  const sign = async (name: string, publicKey: PublicKey, notAfter: number, more: Extension[]) => {
    const certificate = await X509CertificateGenerator.create({
      serialNumber: `4${randomBytes(16).toString('hex').slice(1)}`,
      subject: [{ CN: [name.slice(0, 64)] }],
      issuer: [{ CN: [issuer] }],
      notBefore: new Date(Date.now() - CLOCK_SLACK_MS),
      notAfter: new Date(notAfter),
      signingAlgorithm: SIGNATURE,
      publicKey,
      signingKey,
      extensions: [...more, authority],
    })
    return `${certificate.toString('pem')}\n`
  }
  return {
    server(names, key, notAfter) {
      const all = names.map(value => ({ type: isIP(value) === 0 ? 'dns' : 'ip', value }) as const)
      const extensions = [...forServers, new SubjectAlternativeNameExtension(all)]
      return sign(names[0] ?? '', publicKeyOf(key), notAfter, extensions)
    },
    async ca(name, key, notAfter) {
      const publicKey = publicKeyOf(key)
      return sign(name, publicKey, notAfter, [
        // No limit of the path's length: a root vouches for its successor.
        new BasicConstraintsExtension(true, undefined, true),
        new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
        await SubjectKeyIdentifierExtension.create(publicKey),
      ])
    },
  }
}

function publicKeyOf(key: KeyObject): PublicKey {
  return new PublicKey(createPublicKey(key).export({ type: 'spki', format: 'der' }))
}
