// The address has the page and all its choices, so that reload, back and a copied link show the same.

export const page = () => location.hash.slice(1).split("?")[0] || "overview";

/** @returns {Record<string, string | undefined>} */
export const params = () => Object.fromEntries(new URLSearchParams(location.hash.split("?").slice(1).join("?")));

/** @param {Params} values */
export function query(values) {
  const given = Object.entries(values).filter(([, value]) => value != null && value !== "");
  return given.length ? "?" + new URLSearchParams(given.map(([name, value]) => [name, String(value)])) : "";
}

/** The address of a page. @param {string} name @param {Params} values */
export const to = (name, values = {}) => "#" + name + query({ zone: params().zone, ...values });

/** The present address with changes. @param {Params} changes */
export const changed = (changes) => to(page(), { ...params(), ...changes });

/** @param {Params} changes */
export const change = (changes) => location.assign(changed(changes));

/** The parameters that choose the moment just before an event. @param {Api["Event"]} event */
export const before = (event) => ({
  at: event.before_time ?? event.before_revision ?? event.revision,
  timeline: event.timeline,
  collection: event.collection?.id,
});
