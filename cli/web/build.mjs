// Builds dist/, which is committed: `cargo build` must not need Node.js. src/web.rs of the gateway
// lists the files.
import { copyFileSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

// The large libraries are loaded only by the pages that need them.
const lazy = ["graphs", "serial", "display"];
const loadLazily = {
  name: "lazy",
  setup: (bundler) =>
    bundler.onResolve({ filter: /\/lazy\// }, ({ path, kind }) =>
      kind === "dynamic-import" ? { path: `./${path.split("/").pop()}.js`, external: true } : null,
    ),
};

rmSync("dist", { recursive: true, force: true });
await build({
  entryPoints: [
    { in: "src/index.tsx", out: "index" },
    { in: "src/style.css", out: "index" },
    ...lazy.map((name) => ({ in: `src/lazy/${name}.ts`, out: name })),
  ],
  outdir: "dist",
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2022",
  legalComments: "none",
  plugins: [loadLazily],
});
for (const name of ["index.html", "icon.svg"]) copyFileSync(`src/${name}`, `dist/${name}`);

const { dependencies } = JSON.parse(readFileSync("package.json", "utf8"));
const notice = ([name, version]) => {
  const texts = ["", "/vendor/pako"]
    .map((subdirectory) => `node_modules/${name}${subdirectory}`)
    .flatMap((directory) => filesIn(directory).map((file) => `${directory}/${file}`))
    .filter((path) => /\/(licen[sc]e|authors)[^/]*$/i.test(path))
    .map((path) => readFileSync(path, "utf8"));
  const source = `https://www.npmjs.com/package/${name}/v/${version}`;
  return `${name} ${version}\nSource: ${source}\n\n${texts.join("\n")}`;
};
const notices = Object.entries(dependencies).map(notice);
writeFileSync("dist/licenses.txt", notices.join(`\n${"=".repeat(78)}\n`));

function filesIn(directory) {
  try {
    return readdirSync(directory).sort();
  } catch {
    return [];
  }
}
