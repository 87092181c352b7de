/**
 * The alternative name by which the command line knows a voter. No node's certificate has it, and no host can ask for it: only
 * a holder of the CA's key can write it into a certificate. On the wire: never change it.
 */
export const VOTER_URI = 'raft-nginx-operators://voter'
