// Types for the comments in the scripts. The tests generate `openapi.d.ts` from the API's definition, and check them.

type Api = import("./openapi").components["schemas"];
type Paths = import("./openapi").paths;

/** The response of a route. */
type Answer<P extends keyof Paths> = Paths[P] extends {
  get: { responses: { 200: { content: { "application/json": infer T } } } };
}
  ? T
  : never;

/** Parameters of a request or an address. Empty ones are left out. */
type Params = Record<string, string | number | null | undefined>;

/** What an element can contain. A string is always text. */
type Content = Node | string | false | null | undefined | Content[];

type Period = { from_ms: number; to_ms: number };

/** What a chart over time can show. */
type Figure = "rows_rpo_ms" | "metadata_rpo_ms" | "stored_bytes" | "growth_bytes";

interface Page {
  content: Content;
  /** Called when the page is shown, and when its address changes. */
  update(): void;
  /** Called with each new overview. It must not move the selection, the scroll position or the focus. */
  live?(overview: Api["Overview"]): void;
}

interface Column<Row> {
  title: string;
  /** What is exported, and shown unless there is `show`. */
  value?(row: Row): string | number | null;
  show?(row: Row): Content;
  kind?: "number" | "short";
}
