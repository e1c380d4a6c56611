# The keys that this release added.
source: {endpoints: ["127.0.0.1:32379"]}
archive: {url: "{dir}/released/archive", format: 3}
agent: {drill-compare-bytes: 1048576}
