/**
 * The X.509 library, which reads the extensions that Node does not show. It fails to load without `reflect-metadata`, so
 * every user imports it from here. It is large: import those users on demand.
 */
import 'reflect-metadata'

export {
  AuthorityKeyIdentifierExtension,
  KeyUsageFlags,
  KeyUsagesExtension,
  X509Certificate,
} from '@peculiar/x509'
