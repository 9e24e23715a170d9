// Style sheets are imported for their side effects, and esbuild bundles them.
declare module "*.css";
