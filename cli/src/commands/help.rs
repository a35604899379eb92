//! The text below the options in `--help`: examples, exit codes and what else the options do not say.

pub(crate) const OVERVIEW: &str = "\
Examples:
  tenure exec report -- ./report.sh             Run a command on one machine at a time
  tenure help cron                              Show the options and examples of a command

Exit codes:
  0    success
  1    refused: the lease is held by somebody else, lost or not found; nothing changed
  2    the command, a value or a manifest is wrong
  3    no replica could do it in time; nothing changed, so it is safe to try again
  4    unknown: it may or may not have happened; look before you try again
  130  interrupted
`tenure exec` exits with the exit code of its command: see `tenure exec --help`.";

pub(crate) const GET: &str = "\
Examples:
  tenure get report-job                         Show one lease
  tenure get report-job -o json | jq .status    Show all that is known about it
  tenure get report-job -w                      Show it, and then its changes
  tenure get -A -l app=reports                  Select leases by label, in every namespace";
pub(crate) const LIST: &str = "\
Examples:
  tenure list -A                                Show all leases of the cluster
  tenure list -n jobs -o yaml > jobs.yaml       Export a namespace for `tenure apply`
  tenure list --subleases-of gpus -o wide       Show who shares a lease";
pub(crate) const ACQUIRE: &str = "\
Examples:
  TOKEN=$(tenure acquire report-job --duration 60s)    Take the lease for a minute
  tenure renew report-job --token $TOKEN               Hold it for another minute
  tenure release report-job --token $TOKEN             Give it back
  tenure acquire report-job --wait 30s                 Wait for it if somebody else holds it
  tenure acquire gpus --limit 8 --weight 2             Take two of eight places
`tenure exec` does all of this around a command.";
pub(crate) const RENEW: &str = "\
Examples:
  tenure renew report-job --token $TOKEN --duration 5m
  tenure renew report-job --token $TOKEN --data 'step 2 of 5'";
pub(crate) const REVOKE: &str = "\
Example:
  tenure revoke report-job
The old holder may go on until its next renewal, or until its deadline if it cannot reach the cluster.
Until then only the fencing token protects a resource.";
pub(crate) const YIELD: &str = "\
Examples:
  tenure yield db --to node-2 --drain 20s       Hand the lease to this waiter, and print the new holder
  tenure yield gpus:3 --no-wait                 Ask one holder of a shared lease to leave, or one shard to drain
The holder hears of it at its next renewal. Its hold ends only by its release or at its deadline,
so two never work at once.

Exit codes:
  0    the hold has ended; with --no-wait, the holder is asked
  1    nobody was asked; or the hold has ended, but the successor did not get the lease
  4    the holder may be asked, but the end of its hold was not seen
  The others are those of `tenure --help`.";
pub(crate) const TOP: &str = "\
Examples:
  tenure top -A                                 Show the leases of every namespace
  tenure top -l tenure.dev/kind=election        Show elections only
Tab gives the whole screen to one part after the other, and q quits.";
pub(crate) const MCP: &str = r#"Example, for the configuration of the program that runs the agent:
  {"mcpServers": {"tenure": {"command": "tenure", "args": ["mcp", "-n", "agents"]}}}
The tools are claim, renew, release, who, wait and list. Claims are released when stdin closes, and on TERM."#;
pub(crate) const RELEASE: &str = "\
Examples:
  tenure release report-job --token $TOKEN
  tenure release report-job --request-id 7f3a --holder worker-1    End a request whose token never arrived";
pub(crate) const WATCH: &str = "\
Examples:
  tenure watch -A                               Print every change in the cluster
  tenure watch report-job -o json               Print the changes of one lease, one JSON document a line";
pub(crate) const APPLY: &str = "\
Examples:
  tenure apply -f leases.yaml
  tenure list -o yaml | tenure apply -f -              Restore labels, annotations and retention; nobody holds a lease by it
  kubectl get leases -A -o yaml | tenure apply -f -    Copy the leases of a Kubernetes cluster";
pub(crate) const ELECT: &str = "\
Examples:
  tenure elect main --data 10.0.0.7:8080        Campaign, and lead until Ctrl-C
  tenure elect db --priority 10 --preempt-after 1m --drain 20s    Take over from a candidate of lower priority
  tenure elect db --address 10.0.0.100/24 --dev eth0 --check 'pg_isready -q'    Move an address
  tenure elect main --observe                   Print who leads
To run a command on the elected leader only: tenure exec main -- CMD...";
pub(crate) const HEARTBEAT: &str = "\
Examples:
  tenure heartbeat                              Send heartbeats under this machine's host name
  tenure heartbeat node-1 --label zone=a        Name and label the node
  tenure nodes -w                               Print which nodes are alive";
pub(crate) const KUBECONFIG: &str = "\
Examples:
  tenure kubeconfig > tenure.kubeconfig
  kubectl --kubeconfig tenure.kubeconfig get leases -A
The file names the certificates of this command line by their paths, and has no secrets.";
pub(crate) const KUBERNETES_CONNECT: &str = "\
Examples:
  tenure kubernetes connect --server tenure.example --ca ca.pem            Print the objects and all other steps
  tenure kubernetes connect --server tenure.example --ca ca.pem --apply    Create the objects
  tenure kubernetes connect --print policy                                 Print the rules for Tenure's policy
  tenure kubernetes connect --print balancer --server 127.0.0.1 --replicas a,b,c    Print a section for HAProxy
In a cluster that is running, stop the schedulers and controller managers before --apply.";
pub(crate) const KUBERNETES_CHECK: &str = "\
Example:
  tenure kubernetes check --kubeconfig /etc/kubernetes/admin.conf --wait 1m
It runs kubectl, and changes nothing: its writes are dry runs in the names of a scheduler, a node and others.

Exit codes:
  0    nothing is missing
  1    something is missing
  2    the command is wrong, or there is no kubectl";
pub(crate) const KUBERNETES_DISCONNECT: &str = "\
Example:
  tenure kubernetes disconnect --kubeconfig /etc/kubernetes/admin.conf
Stop the schedulers and controller managers first. The cluster then has no Leases until its kube-apiservers have
started without --runtime-config=coordination.k8s.io/v1=false. The leases in Tenure stay.";
pub(crate) const CAN: &str = "\
Examples:
  tenure can acquire report-job                 Ask about one lease
  tenure can watch -A                           Ask about the leases of every namespace

Exit codes:
  0    yes
  1    no
  The others are those of `tenure --help`.";
pub(crate) const CONTEXT_ADD: &str = "\
Example:
  tenure context add prod --endpoints a.example:7400,b.example:7400 --ca ca.pem --cert me.pem --key me.key -n payments
Options of a command line and of the environment win over those of the context.
Contexts are in tenure/config.toml, in the folder $XDG_CONFIG_HOME or ~/.config.";
pub(crate) const COMPLETIONS: &str = "\
Example:
  source <(tenure completions bash)";
pub(crate) const EXEC: &str = "\
Examples:
  tenure exec nightly-report -- ./report.sh             Wait for the lease, then run the command
  tenure exec nightly-report --no-wait -- ./report.sh   Run the command unless it runs elsewhere
  tenure exec gpus --limit 8 --weight 2 -- ./train      Take two of eight places
  tenure exec schema --shared -- ./read                 Run beside other readers; without --shared it is the writer
  tenure exec account-7 account-3 -- ./transfer         Run with both leases, or not at all

The command gets TENURE_TOKEN, TENURE_LEASE (NAMESPACE/NAME) and TENURE_HOLDER in its environment, and TENURE_NUMBER
with --limit or --shared. They are those of the first NAME; TENURE_TOKENS, TENURE_LEASES and TENURE_NUMBERS have all.
When a lease is asked to yield, the command gets TERM, and the leases are released once it has ended.
While no replica answers, `tenure exec` keeps trying; with --no-wait it gives up after --timeout.

Exit codes:
  Exit code of the command; 128+N if signal N ended the command or the wait
  121  not run: somebody else holds the lease (see --conflict-exit-code)
  122  the lease was lost or asked to yield, and the command was stopped
  125  not run: no replica answered in time, or a value is wrong
  126  the command cannot be executed
  127  the command was not found";
pub(crate) const SHARDS: &str = "\
Examples:
  tenure shards mail --count 1024 -- ./consume                        Start this on each machine
  tenure shards mail --count 1024 --holder w1 --reclaim -- ./consume  Keep the shards through a restart
  tenure get mail                                                     Show the shards by worker

Each command gets TENURE_NUMBER, TENURE_TOKEN, TENURE_LEASE (NAMESPACE/NAME) and TENURE_HOLDER in its environment.
When its shard moves, it gets TERM, and the shard is released once it has ended. TENURE_SHARDS has the count.
A command that exits with 0 is restarted. After a failure its shard pauses, and goes to another worker.
At INT or TERM this worker leaves, stops its commands and releases their shards. A second INT kills the commands.

Exit codes:
  0    stopped by a signal
  125  no more processes can be started
  126  the command cannot be executed
  127  the command was not found
  The others are those of `tenure --help`.";
pub(crate) const JOBS: &str = "\
Examples:
  tenure jobs -A             Show the jobs of all namespaces
  tenure jobs run backup     Run it now, and exit as the run did
  tenure jobs pause backup   Let no run begin
  tenure history backup      Show its runs with their results

`tenure cron` makes a job. To remove one, stop its runners and use `tenure delete`.";
pub(crate) const CRON: &str = "\
Examples:
  tenure cron report '30 2 * * *' --time-zone Europe/Berlin -- ./report   Start this on each machine
  tenure cron sync '@every 5m' --overlap skip --catch-up last -- ./sync   Leave runs out while one goes on
  tenure cron report '30 2 * * mon-fri' --next 5                          Check a schedule
  tenure cron backup @daily --run-timeout 2h --retries 3 -- ./backup      Limit and repeat a run
  tenure jobs                                                             Show how the jobs are doing
  tenure history report                                                   Show the runs

The command gets TENURE_DUE_TIME, TENURE_TOKEN, TENURE_LEASE (NAMESPACE/NAME) and TENURE_HOLDER in its environment.
A run is completed when its command has ended, and keeps the exit code as its result. One that is lost, is
interrupted or does not start is run again.

Exit codes:
  0    stopped by a signal
  126  the command cannot be executed
  127  the command was not found
  The others are those of `tenure --help`.";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use crate::{args::Cli, base::hint::flags_in};

    const PAGE: &str = include_str!("../../../docs/cli.md");

    /// Returns a row of the table of commands for each command that can be typed.
    fn rows(command: &clap::Command, path: &str) -> Vec<String> {
        let commands =
            command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help");
        let row = |command: &clap::Command| {
            let path = format!("{path} {}", command.get_name());
            if command.has_subcommands() {
                return rows(command, &path);
            }
            vec![format!("| `{path}` | {} |", command.get_about().expect("every command has a help text"))]
        };
        commands.flat_map(row).collect()
    }

    #[test]
    fn docs_list_every_command_with_its_help_text() {
        let rows = rows(&Cli::command(), "tenure").join("\n");
        assert!(PAGE.contains(&rows), "replace the table of commands in docs/cli.md by these rows:\n{rows}");
    }

    #[test]
    fn every_flag_in_the_docs_exists() {
        let mut command = Cli::command();
        command.build();
        let mut known = BTreeSet::new();
        let mut commands = vec![&command];
        while let Some(command) = commands.pop() {
            known.extend(command.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))));
            commands.extend(command.get_subcommands());
        }
        let unknown: Vec<_> = flags_in(PAGE).filter(|flag| !known.contains(*flag) && flag.starts_with("--")).collect();
        assert!(unknown.is_empty(), "docs/cli.md names flags that no command has: {unknown:?}");
    }
}
