// Builds dist/, which is committed: `cargo build` must not need Node.js.
import {
  copyFileSync,
  existsSync,
  readFileSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { basename } from "node:path";
import { build } from "esbuild";

/**
 * esbuild makes a chunk for each combination of parts that share code, and a browser would open a
 * connection for each. If every part imports the whole frame, there is only one combination.
 */
const oneSharedChunk = {
  name: "one-shared-chunk",
  setup: (bundler) =>
    bundler.onLoad(
      { filter: /src\/(lazy\/\w+|actions\/dialog|pages\/overview)\.tsx?$/ },
      ({ path }) => ({
        contents: `import "../frame/frame";\n${readFileSync(path, "utf8")}`,
        loader: path.endsWith("x") ? "tsx" : "ts",
      }),
    ),
};

rmSync("dist", { recursive: true, force: true });
const { metafile } = await build({
  entryPoints: [
    { in: "src/index.tsx", out: "index" },
    { in: "src/styles/index.css", out: "index" },
  ],
  outdir: "dist",
  bundle: true,
  loader: { ".woff2": "file" },
  splitting: true,
  plugins: [oneSharedChunk],
  minify: true,
  format: "esm",
  target: "es2022",
  legalComments: "none",
  metafile: true,
});
copyFileSync("src/icon.svg", "dist/icon.svg");
writeFileSync("dist/index.html", pageWithPreloads());
writeFileSync(
  "dist/licenses.txt",
  bundledPackages()
    .map(notice)
    .join(`\n${"=".repeat(78)}\n`),
);

/** Otherwise the browser would ask for the shared chunk and the font only when it needs them. */
function pageWithPreloads() {
  const links = metafile.outputs["dist/index.js"].imports
    .filter(({ kind }) => kind === "import-statement")
    .map(({ path }) => `  <link rel="modulepreload" href="${basename(path)}" />\n  `);
  const font = basename(Object.keys(metafile.outputs).find((path) => path.endsWith(".woff2")));
  links.push(`  <link rel="preload" href="${font}" as="font" crossorigin />\n  `);
  return readFileSync("src/index.html", "utf8").replace("</head>", `${links.join("")}</head>`);
}

function bundledPackages() {
  const directories = Object.values(metafile.outputs)
    .flatMap((output) => Object.keys(output.inputs))
    .flatMap((path) => path.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []);
  return [...new Set(directories)].sort();
}

function notice(directory) {
  const { name, version, license } = JSON.parse(readFileSync(`${directory}/package.json`, "utf8"));
  const texts = [directory, `${directory}/vendor/pako`]
    .filter((path) => existsSync(path))
    .flatMap((path) =>
      readdirSync(path)
        .sort()
        .map((file) => `${path}/${file}`),
    )
    .filter((path) => /\/(licen[sc]e|authors)[^/]*$/i.test(path))
    .map((path) => readFileSync(path, "utf8"));
  const source = `https://www.npmjs.com/package/${name}/v/${version}`;
  return `${name} ${version} (${license})\nSource: ${source}\n\n${texts.join("\n")}`;
}
