//! The interpreter for `tests/scripts`. A script lists commands for the state machine and, after
//! `---`, their expected output. All invariants are checked after every transaction.
//!
//! Each change is its own transaction, except between `begin` and `commit`:
//! - Secrets: `create NAME`, `update NAME`, `delete NAME`, `quota [N] [pods=N]`.
//! - History: `history on|off`, `rollback NAME`, and the query `versions NAME`.
//! - Credentials: `credential KEY` with `tenant=acme roles=admin`, `kubelet=NODE` or
//!   `operator=true`, and optionally `name=` and `public=N`. Also `disable KEY`, `enable KEY`,
//!   `roles KEY ROLES` and `forget KEY`. With `keep=true`, `disable` and `forget` keep the last
//!   operator. `for=TENANT` makes the change a tenant's own.
//! - Seeds: `seed N expect=M bytes=N`, `retire N`, `reseal NAME from=N to=M`.
//! - Others: `blank`, `head NODE sequence=N hash=N`, and those in `pods.rs` and `nodes.rs`.
//! - Bulk: `fill N` sends N deletes of a missing secret, and `fill_credentials N` adds N
//!   credentials. Both count the answers.
//!
//! Options:
//! - `tenant=acme ns=default principal=alice by=insecure` are the defaults. `by` may also be `node`
//!   or a credential's number.
//! - `req=LABEL` reuses a request id, which is dated at its first use or at `req_at=MS`.
//! - `size=BYTES sealed=BYTES uid=N generation=N seed=N` describe the payload. By default it has
//!   the correct uid and generation, and seed 0 (unencrypted). Without `size`, a create has 10
//!   bytes and an update has no payload.
//! - `registries=a,b [ends=MS]` add a payload summary.
//! - `labels=a:b,c:d annotations=…` set metadata; `labels=` clears it.
//! - `expect_uid=N expect_revision=N` are preconditions, and `purge=true` erases earlier payloads.
//! - `only_dates=true` marks an update or a rollback that changes only the logins' dates.
//!
//! `at MS` sets the proposer's clock.
//!
//! Queries: `get NAME`, `payload NAME`, `list`, `usage`, `changes after=N`, `remembered`, `header`,
//! `credentials tenant=T after=KEY limit=N`, `was_deleted KEY`, `seeds`,
//! `payloads_to_reseal N look_at=N`, `heads`.

mod nodes;
mod pods;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;

use goldenscript::{ArgumentConsumer, Context};
use pi_state::memory::MemoryState;
use pi_state::query::{self, CredentialsQuery, ListQuery};
use pi_state::{
    Caller, Command, CommandKind, Header, NewCredential, Response, Rollback, SealedPayload, Txn, WrappedSeed,
    check,
};
use pi_types::credential::{Grant, PublicKey, Roles};
use pi_types::docker_config::Summary;
use pi_types::{
    Annotations, Labels, Namespace, PrincipalName, RequestId, SecretName, SeedId, Selector, TenantId,
};

use crate::support::{
    self, EPOCH_MS, access_key, command, parse, payload, seed_id, seed_number, show, show_change,
    show_credential, show_secret, uid, uid_number,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The state, the clock and the counters of one script.
#[derive(Default)]
pub struct Script {
    state: MemoryState,
    /// Whether the invariants were checked after the last change. That is slow in a full region.
    is_checked: bool,
    index: u64,
    clock_ms: i64,
    requests: u64,
    named_requests: BTreeMap<String, RequestId>,
    /// Entries of an open transaction; `None` is a blank.
    batch: Option<Vec<Option<Command>>>,
}

/// A secret's full name.
struct Place {
    tenant: TenantId,
    namespace: Namespace,
    name: SecretName,
}

impl goldenscript::Runner for Script {
    type Command = goldenscript::Command;

    fn run(&mut self, line: &goldenscript::Command, _: &Context) -> Result<String> {
        let mut args = line.consume_args();
        let output = match line.name.as_str() {
            "at" => {
                self.clock_ms = args.next_pos().ok_or("at MS")?.parse()?;
                String::new()
            }
            "begin" => {
                self.batch = Some(Vec::new());
                String::new()
            }
            "commit" => {
                let batch = self.batch.take().ok_or("commit without begin")?;
                self.apply(&batch)?
            }
            "blank" => self.submit(None)?,
            "create" | "update" | "delete" | "quota" | "credential" | "disable" | "enable" | "roles"
            | "forget" | "seed" | "retire" | "reseal" | "head" | "reserve" | "raise-format" | "history"
            | "rollback" => {
                let command = self.command(&line.name, &mut args)?;
                self.submit(Some(command))?
            }
            verb if pods::VERBS.contains(&verb) => {
                let command = self.pod_command(verb, &mut args)?;
                self.submit(Some(command))?
            }
            "members" => self.members(&mut args)?,
            "node_ids" => self.node_ids()?,
            "fill_pods" => self.fill_pods(&mut args)?,
            "fill" => self.fill(&mut args)?,
            "fill_credentials" => self.fill_credentials(&mut args)?,
            question => self.answer(question, &mut args)?,
        };
        args.reject_next()?;
        Ok(output)
    }
}

impl Script {
    fn submit(&mut self, entry: Option<Command>) -> Result<String> {
        match &mut self.batch {
            Some(batch) => {
                batch.push(entry);
                Ok(String::new())
            }
            None => self.apply(&[entry]),
        }
    }

    fn apply(&mut self, entries: &[Option<Command>]) -> Result<String> {
        let (responses, touched) = self.transact(entries)?;
        if !self.is_checked {
            check::check(&self.state)?;
            self.is_checked = true;
        }

        let mut output = String::new();
        for response in responses {
            writeln!(output, "{}", show(&response))?;
        }
        if entries.len() > 1 {
            let touched: Vec<&str> = touched.iter().map(TenantId::as_str).collect();
            writeln!(output, "touched: {}", touched.join(" "))?;
        }
        Ok(output)
    }

    fn transact(&mut self, entries: &[Option<Command>]) -> Result<(Vec<Response>, Vec<TenantId>)> {
        let mut txn = Txn::begin(&self.state)?;
        let mut responses = Vec::new();
        for entry in entries {
            self.index += 1;
            responses.push(match entry {
                Some(command) => txn.apply(self.index, command)?,
                None => txn.skip(self.index)?,
            });
        }
        let applied = txn.finish()?;
        self.is_checked &= applied.ops.is_empty();
        self.state.absorb(applied.ops);
        let of_secrets = applied.secrets.into_iter().map(|secret| secret.tenant);
        let mut touched = Vec::from_iter(of_secrets.chain(applied.pods.into_iter().map(|pod| pod.tenant)));
        touched.sort();
        touched.dedup();
        Ok((responses, touched))
    }

    fn command(&mut self, method: &str, args: &mut ArgumentConsumer<'_>) -> Result<Command> {
        let (principal, caller) = parse_caller(args, Caller::Insecure)?;
        let request_id = self.request_id(args)?;
        let time_ms = EPOCH_MS + self.clock_ms;
        let (tenant, kind) = match method {
            "quota" => {
                let secrets_max = args.next_pos().map(str::parse).transpose()?;
                let pods_max = args.take_key("pods").map(str::parse).transpose()?;
                (Some(tenant(args)), CommandKind::SetQuota { secrets_max, pods_max })
            }
            "create" | "update" | "delete" | "reseal" => {
                let place = place(args)?;
                (Some(place.tenant.clone()), self.kind(method, place, args)?)
            }
            "history" => (None, CommandKind::SetHistory { enabled: args.next_pos() == Some("on") }),
            "rollback" => {
                let place = place(args)?;
                (Some(place.tenant.clone()), self.rollback(place, args.take_key("only_dates").is_some())?)
            }
            _ => (args.take_key("for").map(parse), region_wide_kind(method, args)?),
        };
        Ok(Command { time_ms, tenant, principal, caller, request_id, kind })
    }

    fn request_id(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<RequestId> {
        let time_ms = match args.take_key("req_at") {
            Some(time) => EPOCH_MS + time.parse::<i64>()?,
            None => EPOCH_MS + self.clock_ms,
        };
        self.requests += 1;
        let new = support::request_id(time_ms, self.requests);
        Ok(match args.take_key("req") {
            Some(label) => *self.named_requests.entry(label.to_owned()).or_insert(new),
            None => new,
        })
    }

    /// Parses a create, update, delete or reseal (a re-encryption). Encryption adds 28 bytes by
    /// default.
    fn kind(&self, method: &str, place: Place, args: &mut ArgumentConsumer<'_>) -> Result<CommandKind> {
        let present = query::get(&self.state, &place.tenant, &place.namespace, &place.name)?;
        let Place { namespace, name, .. } = place;
        let number = |text: Option<&str>| text.map(str::parse::<u64>).transpose();
        let map = |text: Option<&str>| text.map(pairs).transpose();
        let size = number(args.take_key("size"))?;
        let sealed = number(args.take_key("sealed"))?;
        let (given_uid, given_generation) =
            (number(args.take_key("uid"))?, number(args.take_key("generation"))?);
        let labels = map(args.take_key("labels"))?.map(Labels::from_map).transpose()?;
        let annotations = map(args.take_key("annotations"))?.map(Annotations::from_map).transpose()?;
        let expect_uid = number(args.take_key("expect_uid"))?.map(uid);
        let expect_revision = number(args.take_key("expect_revision"))?;
        let equal_to = number(args.take_key("equal_to"))?;
        let purge = args.take_key("purge").is_some();
        let changes_only_dates = args.take_key("only_dates").is_some();
        let seed = seed_of(args, "seed")?;
        let ends = args.take_key("ends").map(str::parse).transpose()?;
        let registries =
            args.take_key("registries").map(|names| names.split(',').map(str::to_owned).collect());
        let summary = registries.map(|registries| Summary::new(registries, ends)).transpose()?;
        if method == "reseal" {
            let (uid, generation, bytes) =
                present.map_or((0, 0, 10), |s| (uid_number(s.uid), s.generation, s.payload_bytes));
            let uid = support::uid(given_uid.unwrap_or(uid));
            let bytes = size.unwrap_or(u64::from(bytes));
            let generation = given_generation.unwrap_or(generation);
            let sealed = payload(uid, generation, bytes as u32, bytes as usize + 28);
            return Ok(CommandKind::Reseal {
                namespace,
                name,
                expect_seed: seed_of(args, "from")?,
                payload: SealedPayload { seed_id: seed_of(args, "to")?, summary, ..sealed },
            });
        }
        let seal = |size: u64, next_uid: u64, next_generation: u64| {
            let (uid, generation) =
                (given_uid.unwrap_or(next_uid), given_generation.unwrap_or(next_generation));
            let sealed = sealed.unwrap_or(size + 28) as usize;
            let payload = payload(support::uid(uid), generation, size as u32, sealed);
            SealedPayload { seed_id: seed, summary: summary.clone(), ..payload }
        };
        Ok(match method {
            "create" => CommandKind::CreateSecret {
                namespace,
                name,
                labels: labels.unwrap_or_default(),
                annotations: annotations.unwrap_or_default(),
                payload: seal(size.unwrap_or(10), self.index + 1, 1),
            },
            "update" => {
                let (next_uid, next_generation) =
                    present.map_or((0, 0), |secret| (uid_number(secret.uid), secret.generation + 1));
                let payload = size.map(|size| seal(size, next_uid, next_generation));
                let equal_to =
                    equal_to.map(|generation| (support::uid(given_uid.unwrap_or(next_uid)), generation));
                CommandKind::UpdateSecret {
                    namespace,
                    name,
                    payload,
                    equal_to,
                    labels,
                    annotations,
                    expect_uid,
                    expect_revision,
                    purge,
                    changes_only_dates,
                }
            }
            _ => CommandKind::DeleteSecret { namespace, name, expect_uid, expect_revision, purge },
        })
    }

    /// Returns an existing secret to its last earlier payload.
    fn rollback(
        &self,
        Place { tenant, namespace, name }: Place,
        changes_only_dates: bool,
    ) -> Result<CommandKind> {
        let current = query::get(&self.state, &tenant, &namespace, &name)?.ok_or("no such secret")?;
        let last = query::versions(&self.state, &tenant, &namespace, &name)?.pop().ok_or("no version")?;
        let copy = SealedPayload { uid: current.uid, generation: current.generation + 1, ..last.payload() };
        Ok(CommandKind::RollbackSecret(Box::new(Rollback {
            namespace,
            name,
            to_revision: None,
            expect_revision: None,
            source: last.origin.revision,
            payload: Some(copy),
            changes_only_dates,
        })))
    }

    fn fill(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<String> {
        let count: u64 = args.next_pos().ok_or("fill N")?.parse()?;
        let tenant = args.take_key("tenant").unwrap_or("acme").to_owned();
        let (_, caller) = parse_caller(args, Caller::Insecure)?;
        let mut answers: BTreeMap<String, u64> = BTreeMap::new();
        let mut left = count;
        while left > 0 {
            let mut entries = Vec::new();
            for _ in 0..left.min(1_000) {
                self.requests += 1;
                let time_ms = EPOCH_MS + self.clock_ms;
                let kind = CommandKind::DeleteSecret {
                    namespace: Namespace::default(),
                    name: parse("missing"),
                    expect_uid: None,
                    expect_revision: None,
                    purge: false,
                };
                let id = support::request_id(time_ms, self.requests);
                entries.push(Some(Command { caller, ..command(time_ms, &tenant, "alice", id, kind) }));
            }
            left -= entries.len() as u64;
            for response in self.transact(&entries)?.0 {
                *answers.entry(format!("{:?}", response.outcome)).or_default() += 1;
            }
        }
        check::check(&self.state)?;
        Ok(answers.iter().map(|(answer, times)| format!("{times} × {answer}\n")).collect())
    }

    fn fill_credentials(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<String> {
        let count: u64 = args.next_pos().ok_or("fill_credentials N")?.parse()?;
        let tenant = tenant(args);
        let mut answers: BTreeMap<String, u64> = BTreeMap::new();
        for number in 0..count {
            self.requests += 1;
            let time_ms = EPOCH_MS + self.clock_ms;
            let new = NewCredential {
                access_key_id: access_key(1_000 + number),
                public_key: PublicKey::from_bytes([1; 32]),
                principal: parse("alice"),
                grant: Grant::Tenant { tenant: tenant.clone(), roles: Roles::ALL },
            };
            let id = support::request_id(time_ms, self.requests);
            let put = command(time_ms, "acme", "alice", id, CommandKind::PutCredential(new));
            let (responses, _) = self.transact(&[Some(Command { tenant: None, ..put })])?;
            let answer = format!("{:?}", responses[0].outcome);
            *answers.entry(answer.split(' ').next().unwrap_or_default().to_owned()).or_default() += 1;
        }
        check::check(&self.state)?;
        Ok(answers.iter().map(|(answer, times)| format!("{times} × {answer}\n")).collect())
    }

    fn answer(&self, question: &str, args: &mut ArgumentConsumer<'_>) -> Result<String> {
        let mut output = String::new();
        match question {
            "get" => {
                let place = place(args)?;
                match query::get(&self.state, &place.tenant, &place.namespace, &place.name)? {
                    Some(secret) => writeln!(output, "{}", show_secret(&secret))?,
                    None => writeln!(output, "none")?,
                }
            }
            "versions" => {
                let place = place(args)?;
                let versions = query::versions(&self.state, &place.tenant, &place.namespace, &place.name)?;
                let generations: Vec<_> = versions.iter().map(|version| version.secret.generation).collect();
                writeln!(output, "generations {generations:?}")?;
            }
            "payload" => {
                let place = place(args)?;
                match query::payload(&self.state, &place.tenant, &place.namespace, &place.name)? {
                    Some((secret, sealed)) => {
                        let (bytes, seed) = (sealed.sealed.len(), seed_number(sealed.seed_id));
                        let with = if seed == 0 { String::new() } else { format!(" with {seed}") };
                        writeln!(output, "{bytes} bytes sealed{with}, of {}", show_secret(&secret))?;
                    }
                    None => writeln!(output, "none")?,
                }
            }
            "list" => self.list(args, &mut output)?,
            "changes" => self.changes(args, &mut output)?,
            "usage" => {
                let usage = query::usage(&self.state, &tenant(args))?;
                writeln!(output, "{}/{}", usage.used, usage.quota)?;
            }
            "remembered" => writeln!(output, "{}", check::check(&self.state)?.requests)?,
            "header" => {
                let header = Header::read(&self.state)?;
                writeln!(output, "revision={} time={}", header.revision, header.log_time_ms - EPOCH_MS)?;
            }
            "credentials" => self.credentials(args, &mut output)?,
            "was_deleted" => {
                let id = access_key(args.next_pos().ok_or("was_deleted KEY")?.parse()?);
                writeln!(output, "{}", query::credential_was_deleted(&self.state, &id)?)?;
            }
            "seeds" => {
                let seeds = query::seeds(&self.state)?;
                for seed in &seeds.seeds {
                    let active = if seeds.active == Some(seed.id) { " active" } else { "" };
                    let (number, bytes) = (seed_number(seed.id), seed.wrapped.0.len());
                    let created = seed.created_ms - EPOCH_MS;
                    writeln!(
                        output,
                        "{number} bytes={bytes} created={created} payloads={}{active}",
                        seed.payloads
                    )?;
                }
                writeln!(output, "unsealed={}", seeds.unsealed)?;
            }
            "payloads_to_reseal" => self.payloads_to_reseal(args, &mut output)?,
            "heads" => {
                for head in query::audit_heads(&self.state)? {
                    let (node, hash) = (head.node_id, head.hash[0]);
                    let time = head.time_ms - EPOCH_MS;
                    writeln!(output, "node={node} sequence={} hash={hash} time={time}", head.sequence)?;
                }
            }
            other => self.answer_pods(other, args, &mut output)?,
        }
        Ok(output)
    }

    fn credentials(&self, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Result<()> {
        let tenant: Option<TenantId> = args.take_key("tenant").map(parse);
        let after = args.take_key("after").map(str::parse).transpose()?.map(access_key);
        let limit = args.take_key("limit").unwrap_or("100").parse()?;
        let query = CredentialsQuery { tenant: tenant.as_ref(), after: after.as_ref(), limit };
        let (page, more) = query::credentials(&self.state, &query)?;
        for credential in &page {
            let found = query::credential(&self.state, &credential.access_key_id)?;
            assert_eq!(found.as_ref(), Some(credential), "a page and a lookup agree");
            writeln!(output, "{}", show_credential(credential))?;
        }
        writeln!(output, "{}", if more { "more follow" } else { "end" })?;
        Ok(())
    }

    fn payloads_to_reseal(&self, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Result<()> {
        let seed = seed_id(args.next_pos().ok_or("payloads_to_reseal N")?.parse()?);
        let look_at = args.take_key("look_at").unwrap_or("100").parse()?;
        let mut next = None;
        loop {
            let step = query::payloads_to_reseal(&self.state, &seed, next.as_ref(), look_at)?;
            for (place, sealed) in &step.found {
                let (tenant, namespace, name) = (&place.tenant, &place.namespace, &place.name);
                let (uid, generation) = (uid_number(sealed.uid), sealed.generation);
                let seed = seed_number(sealed.seed_id);
                writeln!(
                    output,
                    "{tenant}/{namespace}/{name} uid={uid} generation={generation} seed={seed}"
                )?;
            }
            next = step.next;
            if next.is_none() {
                writeln!(output, "end")?;
                return Ok(());
            }
            writeln!(output, "go on")?;
        }
    }

    fn list(&self, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Result<()> {
        let tenant = tenant(args);
        let namespace: Option<Namespace> = args.take_key("ns").map(parse);
        let selector: Selector = args.take_key("selector").unwrap_or_default().parse()?;
        let after =
            args.take_key("after").map(|after| after.split_once('/').ok_or("after=NS/NAME")).transpose()?;
        let after = after.map(|(namespace, name)| (parse(namespace), parse(name)));
        let limit = args.take_key("limit").unwrap_or("100").parse()?;
        let query =
            ListQuery { tenant: &tenant, namespace: namespace.as_ref(), selector: &selector, after, limit };
        let (page, more) = query::list(&self.state, &query)?;
        for secret in &page {
            writeln!(output, "{}", show_secret(secret))?;
        }
        writeln!(output, "{}", if more { "more follow" } else { "end" })?;
        Ok(())
    }

    fn changes(&self, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Result<()> {
        let after = args.take_key("after").unwrap_or("0").parse()?;
        let limit = args.take_key("limit").unwrap_or("1000").parse()?;
        match query::changes(&self.state, &tenant(args), after, limit)? {
            Ok(changes) => {
                for change in &changes {
                    writeln!(output, "{}", show_change(change))?;
                }
                writeln!(output, "{} changes", changes.len())?;
            }
            Err(too_old) => writeln!(output, "too old: {too_old}")?,
        }
        Ok(())
    }
}

/// Parses `principal=` and `by=`.
fn parse_caller(args: &mut ArgumentConsumer<'_>, otherwise: Caller) -> Result<(PrincipalName, Caller)> {
    let principal = parse(args.take_key("principal").unwrap_or("alice"));
    let caller = match args.take_key("by") {
        None => otherwise,
        Some("insecure") => Caller::Insecure,
        Some("node") => Caller::Node,
        Some(key) => Caller::Credential(access_key(key.parse()?)),
    };
    Ok((principal, caller))
}

fn seed_of(args: &mut ArgumentConsumer<'_>, key: &str) -> Result<SeedId> {
    Ok(seed_id(args.take_key(key).unwrap_or("0").parse()?))
}

/// Parses a region-wide command.
fn region_wide_kind(method: &str, args: &mut ArgumentConsumer<'_>) -> Result<CommandKind> {
    let number: u64 = args.next_pos().ok_or("a number is missing")?.parse()?;
    let access_key_id = access_key(number);
    fn key(args: &mut ArgumentConsumer<'_>, key: &str, default: u64) -> Result<u64> {
        Ok(args.take_key(key).map(str::parse).transpose()?.unwrap_or(default))
    }
    Ok(match method {
        "credential" => {
            let public = key(args, "public", 1)? as u8;
            let grant = if let Some(node_name) = args.take_key("kubelet") {
                Grant::Kubelet { node_name: parse(node_name), region: parse("us-central1") }
            } else if args.take_key("operator").is_some() {
                Grant::Operator
            } else {
                let roles = match args.take_key("roles") {
                    Some("none") => Roles::NONE,
                    roles => parse(roles.unwrap_or("admin")),
                };
                Grant::Tenant { tenant: tenant(args), roles }
            };
            CommandKind::PutCredential(NewCredential {
                access_key_id,
                public_key: PublicKey::from_bytes([public; 32]),
                principal: parse(args.take_key("name").unwrap_or("alice")),
                grant,
            })
        }
        "disable" | "enable" => CommandKind::SetCredentialDisabled {
            access_key_id,
            disabled: method == "disable",
            keep_an_operator: args.take_key("keep").is_some(),
            signed: None,
        },
        "roles" => CommandKind::SetCredentialRoles {
            access_key_id,
            roles: parse(args.next_pos().ok_or("roles KEY ROLES")?),
        },
        "forget" => {
            CommandKind::DeleteCredential { access_key_id, keep_an_operator: args.take_key("keep").is_some() }
        }
        "seed" => CommandKind::PutSeed {
            seed_id: seed_id(number as u8),
            expect_active: seed_id(key(args, "expect", 0)? as u8),
            wrapped: WrappedSeed(vec![7; key(args, "bytes", 100)? as usize]),
        },
        "retire" => CommandKind::RetireSeed { seed_id: seed_id(number as u8) },
        "reserve" => CommandKind::ReserveNode { above: number },
        "raise-format" => CommandKind::RaiseFormat { format: number as u32 },
        _ => CommandKind::AuditHead {
            node_id: number,
            sequence: key(args, "sequence", 1)?,
            hash: [key(args, "hash", 1)? as u8; 32],
        },
    })
}

fn tenant(args: &mut ArgumentConsumer<'_>) -> TenantId {
    parse(args.take_key("tenant").unwrap_or("acme"))
}

fn place(args: &mut ArgumentConsumer<'_>) -> Result<Place> {
    let tenant = tenant(args);
    let namespace = parse(args.take_key("ns").unwrap_or("default"));
    let name = parse(args.next_pos().ok_or("a secret's name is missing")?);
    Ok(Place { tenant, namespace, name })
}

fn pairs(text: &str) -> Result<BTreeMap<String, String>> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let (key, value) = pair.split_once(':').ok_or_else(|| format!("not key:value: {pair}"))?;
            Ok((key.to_owned(), value.to_owned()))
        })
        .collect()
}
