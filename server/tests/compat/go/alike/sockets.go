package main

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/gorilla/websocket"
)

// socket calls the gateway over a WebSocket, and waits for so many answers.
func socket(name, path string, answers int, messages ...string) question {
	return question{"socket: " + name, func(ctx context.Context, s *server) string {
		url := "ws" + strings.TrimPrefix(s.url, "http") + path
		connection, _, err := websocket.DefaultDialer.DialContext(ctx, url, nil)
		if err != nil {
			return err.Error()
		}
		defer connection.Close()
		connection.SetReadDeadline(time.Now().Add(5 * time.Second))
		for _, message := range messages {
			if err := connection.WriteMessage(websocket.TextMessage, []byte(message)); err != nil {
				return err.Error()
			}
		}
		told := ""
		for range answers {
			var value any
			if err := connection.ReadJSON(&value); err != nil {
				return told + err.Error()
			}
			normalizeJSON(s, value)
			text, _ := json.Marshal(value)
			told += "\n#     " + string(text)
		}
		return told
	}}
}

// etcd's gateway answers a call of one message only when the client has sent all that it will, which a WebSocket does not say.
func sockets() []question {
	return []question{
		socket("a watch of what was", "/v3/watch", 2, `{"create_request":{"key":"Z3c=","start_revision":"1"}}`),
		socket("a watch that is cancelled", "/v3/watch", 2, `{"create_request":{"key":"Z3c=","watch_id":"5"}}`, `{"cancel_request":{"watch_id":"5"}}`),
		socket("keep alive, twice", "/v3/lease/keepalive", 2, `{"ID":"9000"}`, `{"ID":"9001"}`),
		socket("a path that is none", "/v3/nothing", 1, `{}`),
	}
}
