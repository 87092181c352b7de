/** The functions that each half lets the other call. Arguments and results must survive a structured clone. */

export type StoreOffers = {}

export type FleetOffers = {}
