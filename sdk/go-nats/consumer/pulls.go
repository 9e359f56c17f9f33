package consumer

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	pullRecords = 500
	pullExpiry  = 5 * time.Second // a frozen process attracts records for this long
	answerWait  = 5 * time.Second // for the server's message that a pull has expired
)

// pulls reads from a consumer, with one pull request at a time. The library's iterator is not used:
// it takes an empty record with a Status header for a message of the server, and it hides
// reconnections, after which the consumer may have forgotten acknowledgements.
type pulls struct {
	conn         *nats.Conn
	subject      string
	batch        int
	left         int // records that the current request may still deliver
	arrived      chan *nats.Msg
	subscription *nats.Subscription
}

func subscribe(js jetstream.JetStream, stream, consumer string, batch int) (*pulls, error) {
	prefix := jetstream.DefaultAPIPrefix
	if options := js.Options(); options.Domain != "" {
		prefix = "$JS." + options.Domain + ".API."
	} else if options.APIPrefix != "" {
		prefix = strings.TrimSuffix(options.APIPrefix, ".") + "."
	}
	p := &pulls{conn: js.Conn(), subject: prefix + "CONSUMER.MSG.NEXT." + stream + "." + consumer, batch: batch}
	p.arrived = make(chan *nats.Msg, batch+1) // a status can follow the records
	var err error
	p.subscription, err = p.conn.ChanSubscribe(p.conn.NewInbox(), p.arrived)
	return p, err
}

// next returns the next record. It fails once broken has reported a lost connection.
func (p *pulls) next(ctx context.Context, broken <-chan nats.Status) (jetstream.Msg, error) {
	for ctx.Err() == nil {
		if len(broken) > 0 {
			return nil, disconnected(p.conn)
		}
		if p.left == 0 {
			request := fmt.Appendf(nil, `{"batch":%d,"expires":%d}`, p.batch, pullExpiry)
			if err := p.conn.PublishRequest(p.subject, p.subscription.Subject, request); err != nil {
				return nil, err
			}
			p.left = p.batch
		}
		select {
		case message := <-p.arrived:
			if message.Reply != "" {
				p.left--
				return &delivery{conn: p.conn, message: message}, nil
			}
			if message.Header.Get("Status") != "408" {
				return nil, fmt.Errorf("NATS has ended a pull from %s: %v", p.subject, message.Header)
			}
			p.left = 0
		case <-broken:
			return nil, disconnected(p.conn)
		case <-time.After(pullExpiry + answerWait):
			return nil, fmt.Errorf("NATS has not answered a pull from %s", p.subject)
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

// stop makes the server send no more records.
func (p *pulls) stop() {
	_ = p.subscription.Drain() // it fails only if the subscription has ended
}

// rest ends the subscription, and returns the records that next has not.
func (p *pulls) rest() (records []jetstream.Msg) {
	p.stop()
	_ = p.conn.FlushTimeout(giveBackWait)
	for range len(p.arrived) {
		if message := <-p.arrived; message.Reply != "" {
			records = append(records, &delivery{conn: p.conn, message: message})
		}
	}
	return records
}

// delivery implements [jetstream.Msg], which the library cannot make from a plain message.
type delivery struct {
	conn     *nats.Conn
	message  *nats.Msg
	answered atomic.Bool
}

func (d *delivery) Data() []byte         { return d.message.Data }
func (d *delivery) Headers() nats.Header { return d.message.Header }
func (d *delivery) Subject() string      { return d.message.Subject }
func (d *delivery) Reply() string        { return d.message.Reply }
func (d *delivery) Ack() error           { return d.answer("+ACK") }
func (d *delivery) Nak() error           { return d.answer("-NAK") }
func (d *delivery) Term() error          { return d.answer("+TERM") }

func (d *delivery) TermWithReason(reason string) error { return d.answer("+TERM " + reason) }

func (d *delivery) NakWithDelay(delay time.Duration) error {
	return d.answer(fmt.Sprintf(`-NAK {"delay":%d}`, delay))
}

func (d *delivery) InProgress() error {
	if d.answered.Load() {
		return jetstream.ErrMsgAlreadyAckd
	}
	return d.conn.Publish(d.Reply(), []byte("+WPI"))
}

func (d *delivery) DoubleAck(ctx context.Context) error {
	return d.once(func() error {
		_, err := d.conn.RequestWithContext(ctx, d.Reply(), []byte("+ACK"))
		return err
	})
}

func (d *delivery) Metadata() (*jetstream.MsgMetadata, error) {
	m, err := d.message.Metadata()
	if err != nil {
		return nil, err
	}
	return &jetstream.MsgMetadata{
		Sequence:     jetstream.SequencePair{Consumer: m.Sequence.Consumer, Stream: m.Sequence.Stream},
		NumDelivered: m.NumDelivered, NumPending: m.NumPending, Timestamp: m.Timestamp,
		Stream: m.Stream, Consumer: m.Consumer, Domain: m.Domain,
	}, nil
}

func (d *delivery) answer(text string) error {
	return d.once(func() error { return d.conn.Publish(d.Reply(), []byte(text)) })
}

// once sends a final answer, unless one has been sent.
func (d *delivery) once(send func() error) error {
	if d.answered.Swap(true) {
		return jetstream.ErrMsgAlreadyAckd
	}
	err := send()
	d.answered.Store(err == nil)
	return err
}

// isMarker reports whether the server wrote a message to mark that a subject's records expired.
func isMarker(message jetstream.Msg) bool {
	return len(message.Data()) == 0 && message.Headers().Get("Nats-Marker-Reason") != ""
}
