package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"trinas/replica/internal/remote"
)

// settingsFormat marks a joinRequest that only asks for JoinSettings. It changes nothing, and does
// not use up the token.
const settingsFormat = 3

// JoinSettings are the choices of a member that a joining node inherits. This package only carries
// them. Empty fields mean that no choice was made.
type JoinSettings struct {
	Subnet  string `json:"subnet,omitempty"` // the storage network, in CIDR notation
	DataDir string `json:"data_dir,omitempty"`
	OwnDisk bool   `json:"own_disk,omitempty"` // DataDir is not on the member's root file system
}

// AskSettings asks the member at addr for its settings, before Join. See replica.AskSettings.
func AskSettings(ctx context.Context, opt Setup, nodeName, addr, token string) (JoinSettings, error) {
	secret, fingerprint, err := splitToken(token)
	if err != nil {
		return JoinSettings{}, err
	}
	request, err := json.Marshal(joinRequest{Format: settingsFormat, Version: opt.Version, Secret: secret, Name: nodeName})
	if err != nil {
		return JoinSettings{}, err
	}
	raw, err := opt.RequestJoin(ctx, addr, fingerprint, request)
	// Any other failure must stop the join, or the node would silently miss the settings.
	if errors.Is(err, remote.ErrJoinFormat) {
		return JoinSettings{}, nil
	}
	var s JoinSettings
	if err == nil {
		err = json.Unmarshal(raw, &s)
	}
	if err != nil {
		return JoinSettings{}, fmt.Errorf("join through %s: %w", addr, err)
	}
	return s, nil
}

// answerSettings answers AskSettings for the holder of a valid token.
func (rg *Registry) answerSettings(ctx context.Context, hash, name string) ([]byte, error) {
	if err := rg.checkToken(ctx, hash, name); err != nil {
		return nil, err
	}
	s, err := rg.Settings()
	if err != nil {
		return nil, fmt.Errorf("node %s cannot read its settings: %w", rg.Name, err)
	}
	return json.Marshal(s)
}
