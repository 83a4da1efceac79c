package journal

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"trinas/replica/text"
)

// wording is the sentence for one kind of event. {key} stands for an attribute of the entry. A part
// in [brackets] is left out if one of its attributes is missing. Attributes that the sentence does
// not use follow it in parentheses, except for those in omit.
type wording struct {
	event, sentence string
	omit            []string
}

// wordings has the events that admins see often, or whose text needs its attributes to make sense.
// The first one that has all its attributes applies.
func wordings() []wording {
	return []wording{
		{"primary", "Node {primary} became the primary of volume {volume}[ after {took} without one]", []string{"term"}},
		{"primary", "Node {primary} became the primary of the cluster state[ after {took} without one]", []string{"term", "group"}},
		{"primary-handover", "The primary of volume {volume} is moving to {peer}, because {reason}", []string{"code"}},
		{"primary-handover", "The primary of the cluster state is moving to {peer}, because {reason}", []string{"code", "group"}},
		{"primary-follows", "The primary of volume {volume} is moving to {peer}, which sends most of its requests", []string{"reason", "code"}},
		{"primary-spread", "The primary of volume {volume} is moving to {peer}, which leads fewer busy volumes", []string{"reason", "code"}},
		{"primary-faster-port", "The primary of volume {volume} is moving to {peer}, which has a faster network port", []string{"reason", "code"}},
		{"primary-reelected", "A hand-over of volume {volume} has failed, and its primary stands for election again", nil},
		{"peer-up", "The connection to {peer} is up[ again after {took}]", nil},
		{"peer-down", "The connection to {peer} was lost", []string{"refused"}},
		{"peer-unreachable", "Node {peer} is unreachable at {address}", []string{"lane"}},
		{"node-joined", "Node {peer} joined the cluster with the address {address}", nil},
		{"node-joined", "Node {name} was admitted with the address {address}", nil},
		{"node-removed", "Node {peer} was removed from the cluster", nil},
		{"node-moved", "Node {peer} changed its address from {before} to {address}", nil},
		{"clock-wrong", "The clock of {peer} is {off}", nil},
		{"clock-jumped", "The clock of {node} jumped, and is now {off}", nil},
		{"link-faulty", "The link from {node} to {peer} at {address} is faulty", nil},
		{"link-fallback", "Traffic from {node} to {peer} moved from {before} to the fallback link {address}", nil},
		{"link-restored", "Traffic from {node} to {peer} moved back to the preferred link {address}", nil},
		{"agent-ready", "The agent on {node} is ready, with version {version}", []string{"nfs"}},
		{"agent-stopping", "The agent on {node} was asked to stop", nil},
		{"guests-wait", "Requests for volume {volume} on {node} are not served", nil},
		{"guests-continue", "Requests for volume {volume} on {node} are served again[ after {took}]", nil},
		{"resync-begin", "Node {node} began a resync of volume {volume}", []string{"from", "to"}},
		{"resync-end", "Node {node} finished the resync of volume {volume}, and copied {bytes}[ in {took}]", nil},
		{"rebuild-begin", "Node {node} is rebuilding its replica of volume {volume}", nil},
		{"replica-back", "The replica of volume {volume} on {node} is back in service[ after {took}]", nil},
		{"volume-created", "Volume {volume} was created on {nodes}", nil},
		{"volume-deleted", "Volume {volume} was deleted", nil},
		{"access-rule-set", "Volume {volume} was opened to {client}", nil},
		{"access-rule-removed", "The access rule for {client} was removed from volume {volume}", nil},
		{"volume-moved", "Volume {volume} moved from {from} to {to}", nil},
		{"pool-added", "Pool {pool} was added on {node}, in {path}", nil},
		{"pool-removed", "Pool {pool} in {path} was removed from {node}", nil},
		{"pool-failed", "Pool {pool} on {node} is unavailable, and its replicas are out of service", nil},
		{"pool-back", "Pool {pool} on {node} is available again[ after {took}]", nil},
		{"disk-slow", "The disk of pool {pool} on {node} is slow", nil},
		{"disk-fast", "The disk of pool {pool} on {node} is fast again[ after {took}]", nil},
		{"pool-replaced", "Pool {pool} on {node} has a new disk at {path}", nil},
		{"pool-move-begin", "The replica of volume {volume} on {node} is moving from pool {from} to pool {to}", nil},
		{"pool-move-end", "The replica of volume {volume} on {node} moved from pool {from} to pool {to}[ in {took}]", nil},
		{"pool-move-failed", "The replica of volume {volume} on {node} cannot move to pool {pool}", nil},
		{"quota-changed", "The quota of volume {volume} was set to {quota}", nil},
		{"setting-changed", "The setting {setting} of volume {volume} was changed to {value}", nil},
		{"verify-begin", "A verification of {bytes} in volume {volume} began", nil},
		{"verify-end", "The verification of volume {volume} ended after {bytes}[ and {took}], with {damaged} of {found} differences unrepaired[, and without {unverified}]", nil},
		{"image-active", "Image {volume}:{image} was activated on {node}", nil},
		{"image-inactive", "Image {volume}:{image} was deactivated on {node}", nil},
		{"image-imported", "File {volume}:{image} was imported, with a size of {size}", nil},
		{"image-resized", "Image {volume}:{image} was resized[ from {from}][ to {to}]", nil},
		{"image-removed", "File {volume}:{image} was removed", nil},
		{"image-cloned", "Image {volume}:{image} was cloned[ from snapshot {snapshot}] to {to}", nil},
		{"snapshot-made", "Snapshot {snapshot} of {volume}:{image} was taken", nil},
		{"snapshot-deleted", "Snapshot {snapshot} of {volume}:{image} was deleted", nil},
		{"snapshot-rollback", "Image {volume}:{image} was rolled back to snapshot {snapshot}", nil},
		{"protection-changed", "The trash of volume {volume} was set to {trash}", nil},
		{"protection-changed", "The setting {setting} of volume {volume} was changed[ to {value}]", nil},
		{"trash-off", "The new volume {volume} has no trash", nil},
		{"trash-expired", "Image {volume}:{image} expired from the trash", nil},
		{"trash-emptied", "The trash of volume {volume} was emptied", nil},
		{"space-released", "Volume {volume} had only {free} free, so its {what} up to {until} had to go", []string{"snapshots"}},
		{"points-expired", "The last points of guest {guest}[ ({name})] have expired from volume {volume}", nil},
		{"point-failed", "Guest {guest} got no restore point in volume {volume}", nil},
		{"guest-restored", "Guest {guest} was restored from {from} in volume {volume}, as guest {as}", nil},
		{"owner-changed", "{files} files in {path} were given to the agent's user in {took}", nil},
		{"owner-not-synced", "The new owner of {path} could not be synced", nil},
		{"guest-tested", "A copy of guest {guest} from {from} in volume {volume} was tested: {result}", nil},
		{"guest-untested", "A copy of guest {guest} from {from} in volume {volume} could not be tested", nil},
		{"test-failed", "A copy of guest {guest} from {from} in volume {volume} has failed its test", nil},
		{"mirror-changed", "Mirror {mirror} of volume {volume} {change}", nil},
		{"mirror-unreachable", "Mirror {mirror} cannot reach its source", nil},
		{"mirror-reachable", "Mirror {mirror} reaches its source again", nil},
		{"copy-failed", "Guest {mirror}/{guest} could not be copied", nil},
		{"copy-differs", "The copy of guest {mirror}/{guest} differs from its source in {size}", nil},
		{"guest-taken-over", "Site {mirror} takes over guest {guest} of volume {volume}", nil},
		{"mute-changed", "The problem {problem} {change}", nil},
		{"web-login", "A user at {remote} logged in to the web page of {node}", nil},
		{"web-login-refused", "A login from {remote} to the web page of {node} was refused", nil},
	}
}

var (
	placeholder  = regexp.MustCompile(`\{\w+\}`)
	optionalPart = regexp.MustCompile(`\[[^]]*\]`)
)

// Sentence describes the entry for people. Programs should use the fields, because the wording may
// change. The result contains the attributes' text unescaped.
func (e Entry) Sentence() string {
	values := e.attributes()
	for _, w := range wordings() {
		if w.event != e.Event {
			continue
		}
		if sentence, ok := w.fill(values); ok {
			// A node that has just joined knows the others only as "node 1".
			return finishSentence(strings.Replace(sentence, "Node node ", "Node ", 1), values)
		}
	}
	sentence := e.Text
	if e.Node != "" {
		sentence = strings.ReplaceAll(sentence, "this node", "node "+e.Node)
	}
	if e.Volume != "" {
		sentence = "volume " + e.Volume + ": " + sentence
		delete(values, "volume")
	}
	return finishSentence(capitalize(sentence), values)
}

// capitalize leaves a sentence alone that begins with a configuration key, a path or a program.
func capitalize(sentence string) string {
	word, _, _ := strings.Cut(sentence, " ")
	if word == "" || strings.ContainsAny(word, "._/") || slices.Contains([]string{"trinas", "systemd", "rpcbind"}, word) {
		return sentence
	}
	first, size := utf8.DecodeRuneInString(sentence)
	return string(unicode.ToUpper(first)) + sentence[size:]
}

// attributes returns the entry's attributes that have a value, formatted for people.
func (e Entry) attributes() map[string]string {
	values := map[string]string{"node": e.Node, "volume": e.Volume, "peer": e.Peer}
	maps.Copy(values, e.Details)
	if n, err := strconv.ParseUint(values["bytes"], 10, 64); err == nil {
		values["bytes"] = text.Bytes(n)
	}
	if e.Took >= time.Minute {
		values["took"] = e.Took.Round(time.Second).String()
	} else if e.Took >= time.Millisecond {
		values["took"] = e.Took.Round(time.Millisecond).String()
	}
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	return values
}

// fill returns the sentence, and removes the attributes that it covers from values. If one is
// missing, ok is false and values is unchanged.
func (w wording) fill(values map[string]string) (sentence string, ok bool) {
	key := func(p string) string { return strings.Trim(p, "{}") }
	complete := func(part string) bool {
		return !slices.ContainsFunc(placeholder.FindAllString(part, -1), func(p string) bool { return values[key(p)] == "" })
	}
	pattern := optionalPart.ReplaceAllStringFunc(w.sentence, func(part string) string {
		if !complete(part) {
			return ""
		}
		return strings.Trim(part, "[]")
	})
	if !complete(pattern) {
		return "", false
	}
	sentence = placeholder.ReplaceAllStringFunc(pattern, func(p string) string { return values[key(p)] })
	maps.DeleteFunc(values, func(name, _ string) bool {
		return strings.Contains(pattern, "{"+name+"}") || slices.Contains(w.omit, name)
	})
	return sentence, true
}

// finishSentence appends the remaining attributes, the cause and the next step.
func finishSentence(sentence string, values map[string]string) string {
	var details, causes []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		switch key {
		case "node", "next":
		case "cause", "err", "error", "reason":
			causes = append(causes, values[key])
		default:
			name := map[string]string{"peer": "node"}[key]
			details = append(details, cmp.Or(name, strings.ReplaceAll(key, "_", " "))+" "+values[key])
		}
	}
	if len(details) > 0 {
		sentence += " (" + strings.Join(details, ", ") + ")"
	}
	if len(causes) > 0 {
		sentence += ": " + strings.Join(causes, "; ")
	}
	if values["next"] != "" {
		sentence += ". Next step: " + values["next"]
	}
	return strings.TrimSuffix(sentence, ".") + "."
}
