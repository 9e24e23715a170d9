// The identity of a service. Unlike the catalog's hooks, this module loads without a browser.

export interface ServiceId {
  service: string;
  namespace?: string;
  environment?: string;
}

/** Returns a string that identifies a service, for use as a key. */
export function serviceKey({ service, namespace = "", environment = "" }: ServiceId): string {
  return JSON.stringify([environment, namespace, service]);
}
