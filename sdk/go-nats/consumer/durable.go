package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/zeebo/xxh3"
)

// Config names an item's records, and the durable consumer that keeps its position.
type Config struct {
	Stream string
	// Subject may have wildcards, and {{.PartitionID}} for the item's name.
	Subject string
	// Prefix names the application. The consumer's name is made of it, the item and the subject, as
	// arloliu/parti does with its consumer prefix.
	Prefix string
	// Durable is the consumer's whole name, in place of Prefix. Each item needs its own.
	Durable string
}

// position identifies a record. A recreated stream uses sequences again, but with later times.
type position struct {
	sequence uint64
	stored   time.Time
}

func (p position) covers(record position) bool {
	return record.sequence <= p.sequence && !record.stored.After(p.stored)
}

// durable is an item's consumer on the broker, with a copy of its position. The copy is needed when
// the consumer is deleted, and when the broker forgets acknowledgements in a crash.
type durable struct {
	js        jetstream.JetStream
	stream    string
	subject   string
	former    string // a narrower filter, which is widened if the consumer has it
	config    jetstream.ConsumerConfig
	done      position // all records up to here are done
	unordered uint64   // up to this sequence, another program has left several records unacknowledged
	passed    uint64   // the last sequence that the broker reported as acknowledged, or delivered
	warnedAt  position
}

// misfit is an error in the settings of a stream or consumer, which only a user can repair.
type misfit struct{ error }

var (
	placeholder = regexp.MustCompile(`\{\{ *\.PartitionID *\}\}`)
	notInNames  = regexp.MustCompile(`[^A-Za-z0-9_-]`)
)

func newDurable(js jetstream.JetStream, c Config, item string) (*durable, error) {
	subject := placeholder.ReplaceAllLiteralString(c.Subject, item)
	switch {
	case (c.Prefix == "") == (c.Durable == ""):
		return nil, errors.New("a consumer needs either a Prefix or a Durable name")
	case subject == "" || strings.Contains(strings.ReplaceAll(subject, item, ""), "{"):
		return nil, fmt.Errorf("invalid subject %q: write the item's name or {{.PartitionID}}", c.Subject)
	case strings.ContainsAny(item, "*> ") && strings.Contains(subject, item):
		return nil, fmt.Errorf("item %q cannot be part of a subject: use no wildcards or spaces", item)
	}
	name := fmt.Sprintf("%s_%.50s_%016x", c.Prefix, notInNames.ReplaceAllString(item, "_"), xxh3.HashString(subject))
	config := jetstream.ConsumerConfig{Durable: cmp.Or(c.Durable, name), FilterSubject: subject}
	return &durable{js: js, stream: c.Stream, subject: subject, former: subject, config: ordered(config)}, nil
}

// ordered returns settings under which the broker neither passes nor drops an unacknowledged record.
func ordered(c jetstream.ConsumerConfig) jetstream.ConsumerConfig {
	c.MaxAckPending, c.AckWait, c.MaxDeliver, c.BackOff = 1, ackWait, -1, nil
	c.MaxRequestBatch, c.MaxRequestExpires = 0, 0
	return c
}

// changes describes the settings that are replaced, so that the log keeps their old values.
func changes(from, to jetstream.ConsumerConfig) string {
	var changed []string
	compare := func(name string, before, after any) {
		if fmt.Sprint(before) != fmt.Sprint(after) {
			changed = append(changed, fmt.Sprintf("%s from %v to %v", name, before, after))
		}
	}
	compare("filter_subject", from.FilterSubject, to.FilterSubject)
	compare("max_ack_pending", from.MaxAckPending, to.MaxAckPending)
	compare("ack_wait", from.AckWait, to.AckWait)
	compare("max_deliver", from.MaxDeliver, to.MaxDeliver)
	compare("backoff", from.BackOff, to.BackOff)
	compare("max_batch", from.MaxRequestBatch, to.MaxRequestBatch)
	compare("max_expires", from.MaxRequestExpires, to.MaxRequestExpires)
	return strings.Join(changed, ", ")
}

// open continues or creates the consumer, and subscribes to it.
func (d *durable) open(ctx context.Context) (*pulls, error) {
	consumer, err := d.js.Consumer(ctx, d.stream, d.config.Durable)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		consumer, err = d.create(ctx)
	}
	if err != nil {
		return nil, err
	}
	found := consumer.CachedInfo().Config
	filter := cmp.Or(found.FilterSubject, strings.Join(found.FilterSubjects, " "))
	if filter != d.subject && filter != d.former || found.AckPolicy == jetstream.AckNonePolicy {
		return nil, misfit{fmt.Errorf("consumer %s is not a pull consumer of %s with acknowledgements: choose another name", found.Name, d.subject)}
	}
	if found.MaxAckPending != 1 {
		d.done = position{} // it may have passed an unfinished record
	}
	d.config = ordered(found)
	if filter != d.subject {
		d.config.FilterSubject, d.config.FilterSubjects = d.subject, nil
	}
	if changed := changes(found, d.config); changed != "" {
		if consumer, err = d.js.UpdateConsumer(ctx, d.stream, d.config); err != nil {
			return nil, err
		}
		slog.Warn("parti: changed consumer settings", "stream", d.stream, "consumer", found.Name, "changes", changed)
	}
	info := consumer.CachedInfo()
	floor, batch := info.AckFloor.Stream, cmp.Or(info.Config.MaxRequestBatch, pullRecords)
	if d.unordered = 0; info.NumAckPending > 1 {
		d.unordered, batch = info.Delivered.Stream, 1 // a waiting record would not be kept alive
	} else if info.NumAckPending == 0 {
		floor = info.Delivered.Stream
	}
	if d.passed = floor; floor > d.done.sequence {
		d.done = position{floor, info.TimeStamp}
	}
	return subscribe(d.js, d.stream, d.config.Durable, min(batch, pullRecords))
}

// create starts a consumer after the records that are done, if the stream still has any of those.
func (d *durable) create(ctx context.Context) (jetstream.Consumer, error) {
	stream, err := d.js.Stream(ctx, d.stream)
	if err != nil {
		return nil, err
	}
	info, config := stream.CachedInfo(), d.config
	if info.Config.Retention == jetstream.InterestPolicy {
		return nil, misfit{fmt.Errorf("the stream has interest retention, so it drops the records of %s while consumer %s does not exist: "+
			"use limits or workqueue retention, or create the consumer before you publish", d.subject, config.Durable)}
	}
	config.DeliverPolicy, config.OptStartSeq, config.OptStartTime = jetstream.DeliverAllPolicy, 0, nil
	hasDone := d.done.covers(position{info.State.FirstSeq, info.State.FirstTime}) && d.done.sequence <= info.State.LastSeq
	if hasDone && info.Config.Retention != jetstream.WorkQueuePolicy { // a work queue allows no start
		config.DeliverPolicy, config.OptStartSeq = jetstream.DeliverByStartSequencePolicy, d.done.sequence+1
	}
	return stream.CreateConsumer(ctx, config)
}

// checkOrder fails if records can overtake each other, because done then proves nothing.
func (d *durable) checkOrder(ctx context.Context) error {
	consumer, err := d.js.Consumer(ctx, d.stream, d.config.Durable)
	if err == nil && consumer.CachedInfo().Config.MaxAckPending != 1 {
		return fmt.Errorf("another program has changed max_ack_pending of consumer %s", d.config.Durable)
	}
	return err
}

// advance notes that a record is done, if that implies that all earlier ones are.
func (d *durable) advance(to position) {
	if to.sequence > d.unordered {
		d.done = to
	}
}

// noteDelivery goes back to a record if the consumer was reset to it, which restarts the delivery
// numbers. A broker that crashes can go back too. But that interrupts the pulls, and open then
// lowers passed.
func (d *durable) noteDelivery(at position, number uint64) {
	if number == 1 && at.sequence <= d.passed {
		d.done, d.unordered = position{at.sequence - 1, at.stored}, 0
	}
	d.passed = at.sequence
}

// warnOfSkipping logs that the broker delivers finished records as new ones, once for each position.
func (d *durable) warnOfSkipping() {
	if d.warnedAt != d.done {
		d.warnedAt = d.done
		slog.Warn("parti: the consumer has lost acknowledgements, or was reset during an outage: skipping the finished records",
			"stream", d.stream, "consumer", d.config.Durable, "upTo", d.done.sequence,
			"remedy", "to run them again, reset it now")
	}
}
